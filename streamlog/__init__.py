"""A partitioned, replicated event-streaming log.

PYTEST_DONT_REWRITE: because the package has a pytest plugin, pytest would otherwise warn in a
program that imports streamlog before it calls `pytest.main`.
"""
