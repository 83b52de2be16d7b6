"""Kafka's topic settings, and its clients' properties files."""

import pytest

from streamlog.tools.kafka_import.checkpoints import checkpoint_topic
from streamlog.tools.kafka_import.properties import security_settings
from streamlog.tools.kafka_import.settings import translate_settings


@pytest.mark.parametrize(
    ("policy", "limits"),
    [("delete", ("5", "7")), ("compact,delete", ("5", "-1")), ("compact", ("-1", "-1"))],
)
def test_retention_does_not_stand_in_for_compaction(policy, limits):
    values = {"cleanup.policy": policy, "retention.ms": "5", "retention.bytes": "7"}
    final = translate_settings(values, (), {}, {"retention.ms": "5"}, 3).final
    assert (final["retention.ms"], final["retention.bytes"]) == limits


def test_compaction_is_carried_and_begins_after_the_copy():
    values = {"cleanup.policy": "compact", "retention.ms": "5", "delete.retention.ms": "9"}
    settings = translate_settings(values, values, {}, {}, 3, can_compact=True)
    assert settings.final.items() >= values.items()
    assert "cleanup.policy" not in settings.during_copy
    declined = translate_settings(
        values, values, {"cleanup.policy": "delete"}, {}, 3, can_compact=True
    )
    assert (declined.final["cleanup.policy"], declined.final["retention.ms"]) == ("delete", "-1")


def test_what_is_not_carried_is_named():
    values = {"compression.type": "lz4", "max.message.bytes": "99000000", "vendor.default": "1"}
    settings = translate_settings(values, ["compression.type"], {}, {}, 3)
    assert (
        settings.notes[0] == "settings not copied: compression.type=lz4 max.message.bytes=99000000"
    )
    assert settings.final["max.batch.bytes"] == "16777216"


def test_a_later_run_keeps_the_users_retention_and_releases_the_rest():
    values = {"retention.ms": "5", "message.timestamp.type": "LogAppendTime"}
    first = translate_settings(values, (), {"retention.ms": "-1"}, {}, 3)
    assert first.during_copy["message.timestamp.type"] == "create"
    assert first.final["message.timestamp.type"] == "append"
    assert translate_settings(values, (), {}, first.during_copy, 3).final == first.final


def test_the_longest_names_have_checkpoint_topics_of_their_own():
    names = {checkpoint_topic("t" * 248 + last) for last in "ab"}
    assert list(map(len, names)) == [249, 249]


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "client.properties").touch(0o600)
    return path


def test_a_file_of_javas_tools(file):
    file.write_text(
        r"""# sasl.mechanism=GSSAPI \
security.protocol : SASL_SSL
group.id=billing
ssl.endpoint.identification.algorithm=
ssl.truststore.password=unused
ssl.truststore.certificates=-----BEGIN CERTIFICATE----- \
   QUJD -----END CERTIFICATE-----
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
   username='j\u00f6rg' password="a=\\"b; c";
""".replace("\n", "\r\n")
    )
    assert security_settings(file) == {
        "security.protocol": "SASL_SSL",
        "ssl.endpoint.identification.algorithm": "none",
        "ssl.ca.pem": "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n",
        "sasl.username": "jörg",
        "sasl.password": 'a="b; c',
    }


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("ssl.truststore.location={}", "keytool -list -rfc"),
        ("ssl.keystore.location={}", "keytool -importkeystore"),
        ("sasl.jaas.config=Module required clientSecret=hunter2;", "librdkafka's settings"),
        ("sasl.password=hunter2", "chmod 600"),
    ],
)
def test_refusals_name_a_remedy_and_no_secret(file, line, remedy):
    (store := file.with_name("store.jks")).write_bytes(b"\xfe\xed\xfe\xed")
    file.write_text(line.format(store))
    file.chmod(0o644)
    with pytest.raises(ValueError, match=remedy) as refusal:
        security_settings(file)
    assert "hunter2" not in str(refusal.value)
