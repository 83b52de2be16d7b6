"""Planted bugs prove that the tests notice a broken rule.

Each bug breaks one rule that real systems have broken. It is a patch of the source, `NAME.patch`,
which is applied when the changed module is imported (`patch`, `planter`). The patch's header names
the rule and says how to find the bug (`bugs`). `search` then looks for it with simulated seeds, in
crash states of the storage engine, or with one test. `python -m jepsen_like.planted NAME` runs that
search, and a test runs it for every bug.

Some bugs show only in rare interleavings, such as votes that are sent before they are durable,
earlier terms that are committed by counting, and completions that are matched by offset. These are
planted in the randomised tests of the Raft core instead (`tests/properties/raft`), which take a
thousand times as many steps per second. Crash states find the bugs that need a power cut at a bad
moment. A bug that few seeds reach has a test of its own.
"""
