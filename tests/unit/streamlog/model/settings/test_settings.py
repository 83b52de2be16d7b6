"""Settings of topics and nodes: ranges, parsing, near matches and cross-checks."""

from dataclasses import fields
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.address import ListenerConfig
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.quantity import format_quantity, parse_quantity
from streamlog.model.settings.setting import IntegerSetting, Setting, field_name_of
from streamlog.model.settings.topic import TOPIC_SETTINGS, TopicConfig
from tests.support.cases import for_each


def test_each_field_declares_the_setting_of_its_name() -> None:
    """`field_name_of` is what makes options, sources and live changes reach the right field."""
    for settings, config in ((TOPIC_SETTINGS, TopicConfig), (NODE_SETTINGS, NodeConfig)):
        assert [each.name for each in fields(config)] == [field_name_of(key) for key in settings]
        for key, setting in settings.items():
            assert setting.key == key
            assert setting.documentation.endswith(".")


@for_each([*TOPIC_SETTINGS.values(), *NODE_SETTINGS.values()], lambda setting: setting.key)
def test_defaults_are_allowed_and_survive_formatting(setting: Setting[Any]) -> None:
    """Each default lies in its own range, and its text reads back."""
    assert setting.parse(setting.format(setting.default)) == setting.default


@given(st.integers(), st.sampled_from([*TOPIC_SETTINGS.values(), *NODE_SETTINGS.values()]))
def test_numbers_are_taken_within_the_range_only(value: int, setting: Setting[Any]) -> None:
    """Within the bounds a number reads back; outside it is refused, with the bounds named."""
    if not isinstance(setting, IntegerSetting):
        return
    if setting.minimum <= value <= setting.maximum or value == setting.unlimited:
        assert setting.parse(str(value)) == value
        return
    with pytest.raises(StreamlogError) as caught:
        setting.parse(str(value))
    assert caught.value.reason is Reason.INVALID_CONFIG
    assert setting.key in caught.value.message
    assert str(setting.minimum) in caught.value.message
    assert str(setting.maximum) in caught.value.message


@pytest.mark.parametrize("text", ["", "1_0", " 1", "１", "--1", "0x10", "1e3", "9" * 30])
def test_numbers_have_one_form(text: str) -> None:
    """What int() takes besides plain digits is refused."""
    with pytest.raises(StreamlogError, match="whole number"):
        TOPIC_SETTINGS["segment.bytes"].parse(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("7d", 604_800_000),
        ("90m", 5_400_000),
        ("1h30m", 5_400_000),
        ("1h 30m", 5_400_000),
        ("1.5h", 5_400_000),
        ("2w", 1_209_600_000),
        ("250ms", 250),
        ("-1", -1),
        ("Unlimited", -1),
        ("infinite", -1),
    ],
)
def test_times_have_units(text: str, value: int) -> None:
    """Also several in a row; without one a number is in milliseconds."""
    assert TOPIC_SETTINGS["retention.ms"].parse(text) == value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("64MiB", 64 << 20),
        ("64 mib", 64 << 20),
        ("1GiB", 1 << 30),
        ("1GB", 10**9),
        ("0.5GiB", 1 << 29),
        ("20000B", 20_000),
    ],
)
def test_sizes_have_units(text: str, value: int) -> None:
    """Those of 1024 and those of 1000."""
    assert TOPIC_SETTINGS["segment.bytes"].parse(text) == value


@pytest.mark.parametrize(
    ("key", "text"),
    [
        ("retention.ms", "3M"),
        ("retention.ms", "7 days"),
        ("retention.ms", "1.5ms"),
        ("retention.ms", "1h30"),
        ("retention.ms", "64MiB"),
        ("retention.ms", "-7d"),
        ("segment.bytes", "64M"),
        ("segment.bytes", "1GiB1KiB"),
        ("segment.bytes", "7d"),
        ("segment.bytes", "unlimited"),
        ("compression.level", "3d"),
    ],
)
def test_what_may_mean_something_else_is_refused(key: str, text: str) -> None:
    """Three months must not become three minutes; the error shows how it is written."""
    with pytest.raises(StreamlogError, match="a whole number") as caught:
        TOPIC_SETTINGS[key].parse(text)
    assert f"{key} = '{text}'" in caught.value.message
    assert ("for example" in caught.value.message) == (key != "compression.level")
    assert ("the units are" in caught.value.message) == (key != "compression.level")


@given(st.integers(0, 2**62), st.sampled_from(["ms", "bytes", "bytes/s", "records", ""]))
def test_what_people_read_can_be_given(value: int, unit: str) -> None:
    """Nothing is rounded."""
    assert parse_quantity(format_quantity(value, unit), unit) == value


def test_examples_of_errors_are_allowed() -> None:
    """Whoever copies one is not refused again."""
    for setting in (*TOPIC_SETTINGS.values(), *NODE_SETTINGS.values()):
        with pytest.raises(StreamlogError) as caught:
            setting.check(object())
        example = caught.value.message.partition("for example ")[2]
        assert not example or setting.parse(example) is not None


def test_unknown_key_names_near_matches() -> None:
    """A typing error is answered with what was meant."""
    with pytest.raises(StreamlogError, match=r"did you mean retention\.ms") as caught:
        TopicConfig.from_overrides({"retention.m": "1"})
    assert caught.value.reason is Reason.INVALID_CONFIG
    assert "retention.ms" in caught.value.metadata["near"]


def test_unknown_key_far_from_all_lists_them() -> None:
    """Without a near match every setting is named."""
    with pytest.raises(StreamlogError, match=r"known settings: .*segment\.bytes"):
        TopicConfig.from_overrides({"zzz": "1"})


def test_topic_overrides_are_what_differs() -> None:
    """Only differences are stored, and they make the same configuration again."""
    config = TopicConfig.from_overrides({"retention.ms": "-1", "segment.bytes": "1048576"})
    assert config.retention_ms == -1
    assert config.overrides() == {"retention.ms": "-1", "segment.bytes": "1048576"}
    assert TopicConfig.from_overrides(config.overrides()) == config
    assert TopicConfig().overrides() == {}


def test_topic_config_checks_values_given_directly() -> None:
    """No TopicConfig outside the ranges can exist."""
    with pytest.raises(StreamlogError, match=r"max\.batch\.bytes = '17825792'.*1024 to 16777216"):
        TopicConfig(max_batch_bytes=17 * 1024 * 1024)


@pytest.mark.parametrize("bind", ["0.0.0.0:9092", "10.0.0.1:9092", "node-1:9092", "[::]:9092"])
def test_open_address_needs_insecure(bind: str) -> None:
    """Without encryption only loopback is bound, unless insecure says otherwise."""
    with pytest.raises(StreamlogError, match="loopback") as caught:
        NodeConfig(bind=bind, advertised="node-1:9092")
    assert bind in caught.value.message
    assert NodeConfig(bind=bind, advertised="node-1:9092", insecure=True).bind == bind


@pytest.mark.parametrize("bind", ["127.0.0.1:0", "127.8.8.8:9092", "[::1]:9092", "localhost:1"])
def test_loopback_needs_nothing(bind: str) -> None:
    """Every form of loopback is taken."""
    assert NodeConfig(bind=bind).advertised == bind


@pytest.mark.parametrize("bind", ["", "127.0.0.1", "127.0.0.1:70000", "a b:1", ":1", "x:-1"])
def test_malformed_addresses_are_refused(bind: str) -> None:
    """The error names the value."""
    with pytest.raises(StreamlogError, match="bind") as caught:
        NodeConfig(bind=bind)
    assert caught.value.metadata["value"] == bind


def test_wildcard_is_not_advertised() -> None:
    """A wildcard address is of no use to others."""
    with pytest.raises(StreamlogError, match="advertised"):
        NodeConfig(bind="0.0.0.0:9092", insecure=True)


def test_direct_streams_need_a_port_of_their_own() -> None:
    """One port can not be bound twice; a node would only find out while it starts."""
    with pytest.raises(StreamlogError, match=r"peer\.port"):
        NodeConfig(bind="127.0.0.1:9092", peer_port=9092)
    assert NodeConfig(bind="127.0.0.1:9092", peer_port=9093).peer_port == 9093
    assert NodeConfig(bind="127.0.0.1:0", peer_port=0).peer_port == 0


def test_controllers_are_parsed_sorted_and_default_to_this_node() -> None:
    """The list reads back from its text; an empty one means a node of its own."""
    config = NodeConfig.from_text({"controllers": "2@b:2,1@a:1", "node.id": "2"})
    assert config.controllers == ((1, "a:1"), (2, "b:2"))
    assert config.is_controller
    assert NodeConfig(node_id=7, bind="127.0.0.1:5").controllers == ((7, "127.0.0.1:5"),)


@pytest.mark.parametrize("text", ["1", "1@", "0@a:1", "1@a:1,1@b:1", "1@a:1,2@a:1", "x@a:1"])
def test_bad_controllers_are_refused(text: str) -> None:
    """Ids and addresses are each there once, and well formed."""
    with pytest.raises(StreamlogError, match="controllers"):
        NodeConfig.from_text({"controllers": text})


def test_bootstrap_is_for_controllers() -> None:
    """A node outside the list can not form the cluster."""
    with pytest.raises(StreamlogError, match=r"new\.cluster"):
        NodeConfig(node_id=9, controllers=((1, "127.0.0.1:1"),), bootstrap=True)


def test_election_timeout_spans_heartbeats() -> None:
    """Cross-check of two settings."""
    with pytest.raises(StreamlogError, match=r"election\.timeout\.ms"):
        NodeConfig(heartbeat_interval_ms=100, election_timeout_ms=299)


@pytest.mark.parametrize("address", ["0.0.0.0:9464", "10.0.0.7:9464", "[::]:9464", "node-1:9464"])
def test_open_operations_address_needs_insecure(address: str) -> None:
    """What operators ask is not encrypted either; without the setting nothing is bound."""
    with pytest.raises(StreamlogError, match="loopback") as caught:
        NodeConfig(operations_bind=address)
    assert caught.value.metadata["key"] == "operations.bind"
    assert NodeConfig(operations_bind=address, insecure=True).operations_bind == address
    assert NodeConfig().operations_bind == ""


@pytest.mark.parametrize(
    ("settings", "other"),
    [
        ({"operations.bind": "127.0.0.1:9092"}, "bind"),
        ({"operations.bind": "127.0.0.1:9100", "peer.port": "9100"}, "peer.port"),
    ],
)
def test_operations_need_a_port_of_their_own(settings: dict[str, str], other: str) -> None:
    """The port of another listener is refused by name before anything is bound."""
    with pytest.raises(StreamlogError, match=f"a port other than that of {other} "):
        NodeConfig.from_text(settings)


def test_listeners_are_parsed_and_read_back() -> None:
    """What is not said of the advertised address follows from the bound one."""
    text = "inside=grpc@127.0.0.1:9192,outside=grpc@127.0.0.2:9193/broker-1.example.com:443"
    config = NodeConfig.from_text({"listeners": text, "bind": "127.0.0.1:1"})
    assert config.client_listeners == (
        ListenerConfig("clients", "grpc", "127.0.0.1:1", "127.0.0.1:1"),
        ListenerConfig("inside", "grpc", "127.0.0.1:9192", "127.0.0.1:9192"),
        ListenerConfig("outside", "grpc", "127.0.0.2:9193", "broker-1.example.com:443"),
    )
    assert NODE_SETTINGS["listeners"].format(config.listeners) == text
    assert [each.name for each in NodeConfig().client_listeners] == ["clients"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("127.0.0.1:1", "entries of the form name=protocol@host:port or"),
        ("x=grpc@127.0.0.1:1/", "entries of the form name=protocol@host:port or"),
        (",".join(f"x{n}=grpc@127.0.0.1:{n}" for n in range(1, 34)), "at most 32 comma-separated"),
        (
            "Out side=grpc@127.0.0.1:1",
            "'Out side=grpc@127.0.0.1:1' is not allowed: a name of at most",
        ),
        (
            "x=grpc@127.0.0.1:1,x=grpc@127.0.0.1:2",
            "'x=grpc@127.0.0.1:2' is not allowed: a unique name",
        ),
        ("clients=grpc@127.0.0.1:1", "other than clients, nodes, local"),
        (
            "x=smtp@127.0.0.1:1",
            "'x=smtp@127.0.0.1:1' is not allowed: a protocol that is one of grpc",
        ),
        ("x=grpc@127.0.0.1", "host:port with a port of 0 to 65535, not '127.0.0.1'"),
        ("x=grpc@127.0.0.1:1/there", "host:port with a port of 0 to 65535, not 'there'"),
        ("x=grpc@127.0.0.1:9092", "a port other than that of bind (9092)"),
        ("x=grpc@127.0.0.1:9093", "a port other than that of peer.port (9093)"),
        ("x=grpc@127.0.0.1:9094", "a port other than that of operations.bind (9094)"),
        ("x=grpc@127.0.0.1:1,y=grpc@127.0.0.1:1", "a port other than that of x (1)"),
        ("x=grpc@127.0.0.1:0", "an advertised address that clients can reach"),
        ("x=grpc@10.0.0.1:1", "a loopback address"),
    ],
)
def test_bad_listeners_are_refused(text: str, message: str) -> None:
    """The error names the listener and what is wrong with it."""
    others = {"peer.port": "9093", "operations.bind": "127.0.0.1:9094"}
    with pytest.raises(StreamlogError) as caught:
        NodeConfig.from_text({"listeners": text, **others})
    assert caught.value.message.startswith("listeners = ")
    assert message in caught.value.message


def test_a_listener_on_all_interfaces_needs_an_advertised_address() -> None:
    """Clients can not connect to a wildcard."""
    values = {"listeners": "x=grpc@0.0.0.0:1", "insecure": "true"}
    with pytest.raises(StreamlogError, match="advertised address that clients can reach"):
        NodeConfig.from_text(values)
    assert NodeConfig.from_text(values | {"listeners": "x=grpc@0.0.0.0:1/broker-1:1"}).listeners


def test_only_higher_values_raise_a_setting() -> None:
    config = TopicConfig(retention_ms=5_000, segment_ms=5_000)
    wanted = {"retention.ms": "-1", "segment.ms": "4s", "retention.bytes": "1GiB"}
    assert config.increasing_overrides(wanted) == {"retention.ms": "-1"}
    assert config.increasing_overrides({"segment.ms": "6s"}) == {"segment.ms": "6s"}
    with pytest.raises(StreamlogError, match=r"cleanup\.policy.*only whole numbers"):
        config.increasing_overrides({"cleanup.policy": "compact"})
