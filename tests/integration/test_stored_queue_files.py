"""The acknowledged messages of a stored queue leave the real disks of all its replicas."""

import os
from contextlib import suppress

import pika

from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.node_processes import until


def largest_segment_bytes(directory):
    sizes = [0]
    for path in directory.rglob("*.segment"):
        with suppress(FileNotFoundError):
            sizes.append(512 * path.stat().st_blocks)
    return max(sizes)


async def test_a_drained_queue_frees_even_its_partly_filled_segment(tmp_path):
    cluster = LocalCluster(tmp_path, nodes=3, amqp=True)
    try:
        await cluster.start()
        parameters = pika.URLParameters(f"{cluster.amqp_urls[1]}/?heartbeat=0&stack_timeout=120")
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.queue_declare("q", durable=True)
            for _ in range(20):
                channel.basic_publish("", "q", os.urandom(100_000))
            until(lambda: largest_segment_bytes(tmp_path) > 1_000_000, "the segment is written")
            assert all(channel.basic_get("q", auto_ack=True)[2] for _ in range(20))
        until(lambda: largest_segment_bytes(tmp_path) < 100_000, "no message is left")
    finally:
        cluster.kill_all()
