"""Headers that only Kafka's producers can write, as native clients and the console show them."""

import json
import socket

from jepsen_like.kafka_wire import request_frame, response_of
from streamlog.client.sync import Client
from streamlog.protocols.kafka.messages import produce
from tests.support.kafka_batches import ODD_HEADERS, ODD_HEADERS_AS_TEXT, Event, batch
from tests.support.processes.cli_shell import Shell
from tests.support.processes.console_process import Visitor, console
from tests.support.processes.node_processes import WAIT_SECONDS, until


def is_stored(address, topic, records):
    """Send the records, and return False while the partition has no leader."""
    data = produce.TopicProduceData(topic, [produce.PartitionProduceData(0, records)])
    frame = request_frame(body := produce.ProduceRequest(None, 1, 0, [data]), 9, 0, b"test")
    host, port = address.split(":")
    with socket.create_connection((host, port), WAIT_SECONDS) as raw, raw.makefile("rb") as stream:
        raw.sendall(len(frame).to_bytes(4) + frame)
        answer = response_of(body, 9, stream.read(int.from_bytes(stream.read(4))))
    (told,) = answer.responses[0].partition_responses
    assert told.error_code in (0, 6), told
    return not told.error_code


def test_the_client_the_command_line_and_the_console_read_them(kafka_node, tmp_path):
    topic, sent = "odd-headers", batch([Event(headers=ODD_HEADERS)])
    with Client(kafka_node.bootstrap) as client:
        client.admin().create_topic(topic, partitions=1)
        until(lambda: is_stored(kafka_node.kafka_bootstrap, topic, sent), "it is stored")
        (record,) = client.read(topic)
        assert tuple(record.headers) == ODD_HEADERS_AS_TEXT
        (row,) = client.read(topic).to_arrow().column("headers").to_pylist()
        assert len(row) == len(ODD_HEADERS)
    shell = Shell(kafka_node.bootstrap, tmp_path)
    printed = json.loads(shell.ok("consume", topic, "--from", "start", "--exit", "-o", "json"))
    assert [each["name"] for each in printed["headers"]] == [n for n, _ in ODD_HEADERS_AS_TEXT]
    with console(kafka_node.bootstrap) as address, Visitor(address) as visitor:
        page = visitor.read("/record", topic=topic, partition=0, offset=record.offset)
    assert all(text in page for text in ("no name", "not text", "hop-999"))
