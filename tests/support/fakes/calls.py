"""A call for handlers that do not look at it."""

from replication.ports import ANONYMOUS, IncomingCall

CALL = IncomingCall("/test.Test/Test", ANONYMOUS, "tests", "test")
