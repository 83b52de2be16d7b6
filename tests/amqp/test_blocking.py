"""A broker whose disk is full blocks its publishers, and drops none of their messages."""

import os
import select
import shutil
import subprocess
from contextlib import closing, suppress

import pytest
from pika.spec import Queue

from tests.amqp.brokers import BROKERS, running
from tests.amqp.wire import Wire, message
from tests.integration.test_full_disk import file_system as file_system  # noqa: PLC0414
from tests.support.patience import deadline

pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize("name", BROKERS)
def test_full_disk_blocks_publishers_until_there_is_room(name, file_system):
    subprocess.run(["mount", "-o", "remount,size=1500m", file_system], check=True)
    # RabbitMQ blocks below 50 MB, and crashes at none. streamlog keeps its reserve in a file.
    left_bytes = {"rabbitmq": 20 << 20, "streamlog": 0}[name]
    with running(name, file_system) as broker, closing(Wire(broker.addresses[0])) as wire:
        wire.open()
        wire.call(Queue.Declare(queue="orders", durable=True))
        sent, in_time = 0, deadline()
        with (file_system / "filler").open("wb") as filler:
            while not select.select([wire.socket], [], [], 0.2)[0]:
                in_time()
                with suppress(OSError):  # The disk is as full as it should be.
                    room = shutil.disk_usage(file_system).free - left_bytes
                    os.posix_fallocate(filler.fileno(), filler.seek(0, os.SEEK_END), room)
                wire.send(message("orders"))
                sent += 1
            assert wire.names(1) == ["Connection.Blocked"]
            filler.truncate(0)
        assert wire.names(1) == ["Connection.Unblocked"]
        assert wire.call(Queue.Purge(queue="orders")).message_count == sent
