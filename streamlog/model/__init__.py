"""Defines the formats, settings, errors and access rules that nodes, clients and tools share.

Nothing in this package does I/O or uses asyncio. Start with `batch` for the stored format, `errors`
for the error reasons, and the packages `settings` and `access`.
"""
