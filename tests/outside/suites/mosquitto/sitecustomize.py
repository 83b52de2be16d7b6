"""Replaces the set-up of Mosquitto's tests. Python loads it into each test and its helpers."""

import os
import socket
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import mosq_test  # It comes with the tests.
import mqtt5_props as props  # It comes with the tests.

IS_MOSQUITTO = bool(os.environ["IS_MOSQUITTO"])
FORGETTING_S = 13
"""Publishers learn only after ten seconds that the subscriptions of earlier tests have ended."""
LIMITS = (
    props.gen_uint16_prop(props.PROP_RECEIVE_MAXIMUM, 1_024)
    + props.gen_uint32_prop(props.PROP_MAXIMUM_PACKET_SIZE, 16 << 20)
    + props.gen_uint16_prop(props.PROP_TOPIC_ALIAS_MAXIMUM, 16)
)
"""A node announces these limits, where the tests expect those of Mosquitto's default settings."""
mosquittos_connack = mosq_test.gen_connack


def start_broker(*_, **__):
    """Wait until the running broker is empty, and return a stand-in for its process."""
    with socket.create_connection(("127.0.0.1", int(os.environ["EMPTYING_PORT"]))) as control:
        assert control.recv(1), "The broker could not be emptied."
    if "NO_MATCHING_SUBSCRIBERS" in Path(sys.argv[0]).read_text() and not IS_MOSQUITTO:
        time.sleep(FORGETTING_S)
    return SimpleNamespace(terminate=lambda: None, wait=lambda: 0, communicate=lambda: (b"", b""))


def gen_connack(flags=0, rc=0, proto_ver=4, properties=b"", property_helper=True):
    if property_helper and properties is not None:
        properties, property_helper = LIMITS + properties, False
    return mosquittos_connack(flags, rc, proto_ver, properties, property_helper)


mosq_test.start_broker = start_broker
if not IS_MOSQUITTO:
    mosq_test.gen_connack = gen_connack
