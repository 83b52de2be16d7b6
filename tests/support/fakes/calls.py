"""A call for handlers that do not look at it."""

from replication.ports import ANONYMOUS, Call

CALL = Call("/test.Test/Test", ANONYMOUS, "tests", "test")
