"""These tests cover the report that an unclosed client makes when the program exits."""

import asyncio
import gc
import weakref

from streamlog.client.unclosed import report_at_exit


class Client:
    reports = 0

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        self.loop.close()
        vars(self.loop)["client"] = self  # A timer or a task also refers to its client.
        report_at_exit(self, self.loop)

    def __del__(self):
        Client.reports += 1


def test_the_report_keeps_neither_a_client_nor_its_event_loop_alive():
    client = Client()
    references = weakref.ref(client), weakref.ref(client.loop)
    del client
    gc.collect()
    assert [reference() for reference in references] == [None, None]
    assert Client.reports == 1, "only the garbage collector reports before the exit"
