"""How the settings of TLS and logins go together."""

from dataclasses import replace

import pytest

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig

CLEAR = "certs.dir=c bind.protocol=grpc"
EXPOSED = "bind=10.0.0.1:1"


def config_of(text: str) -> NodeConfig:
    return NodeConfig.from_text(dict(each.split("=", 1) for each in text.split(" ") if each))


def refusal_of(text: str) -> str:
    with pytest.raises(StreamlogError) as caught:
        config_of(text)
    return caught.value.message


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("", "off grpc off"),
        ("certs.dir=c", "required grpc-tls required"),
        ("tls.cert.file=a tls.key.file=b", "off grpc-tls required"),
        (f"{CLEAR} listeners=x=grpc-tls@127.0.0.1:1", "required grpc off"),
        (f"{CLEAR} listeners=x=grpc-mtls@127.0.0.1:1", "required grpc required"),
        ("admin.password.file=p", "off grpc required"),
        ("oidc.issuer=http://[::1]:1/realm oidc.audience=a", "off grpc required"),
        ("certs.dir=c peer.tls=optional authentication=off", "optional grpc-tls off"),
    ],
)
def test_what_auto_comes_to(text: str, meant: str) -> None:
    """For peer.tls, bind.protocol and authentication."""
    config = config_of(text)
    assert f"{config.peer_tls} {config.bind_protocol} {config.authentication}" == meant
    assert replace(config) == config


def test_a_file_of_its_own_goes_before_certs_dir() -> None:
    """The others still come from there."""
    config = config_of("certs.dir=/c/ tls.ca.file=/company.crt")
    assert (config.tls_ca_file, config.tls_client_ca_file) == ("/company.crt", "/c/ca.crt")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("peer.tls=optional", "with peer.cert.file and peer.key.file and peer.ca.file (certs.dir"),
        ("peer.key.file=k peer.ca.file=c", "with peer.cert.file"),
        ("tls.key.file=k", "with tls.cert.file"),
        ("bind.protocol=grpc-tls", "with tls.cert.file"),
        ("certs.dir=c bind.protocol=grpc-mtls", "one of auto, grpc, grpc-tls"),
        ("tls.cert.file=a tls.key.file=b listeners=x=grpc-mtls@[::1]:1", "with tls.client.ca.file"),
        ("operations.tls=true operations.bind=[::1]:1", "with tls.cert.file"),
        ("oidc.issuer=https://id.test", "with oidc.audience"),
        ("oidc.audience=a", "with oidc.issuer"),
        ("oidc.audience=a oidc.issuer=https://id.test oidc.jwks.url=http://id.test", "an https://"),
        *(
            (f"oidc.audience=a oidc.issuer={url}", "an https://")
            for url in (
                "http://id.test",
                "id.test",
                "http://localhost@id.test",
                "https://[",
                "https://a:b",
            )
        ),
    ],
)
def test_half_a_setup_is_refused(text: str, words: str) -> None:
    """It would leave the node open without a word."""
    assert words in refusal_of(text)


@pytest.mark.parametrize(
    ("text", "lacks"),
    [
        (EXPOSED, "peer.tls = required, bind.protocol = grpc-tls, authentication = required"),
        (f"{EXPOSED} certs.dir=c peer.tls=optional", "peer.tls = required"),
        (f"{EXPOSED} certs.dir=c authentication=optional", "authentication = required"),
        (f"{EXPOSED} {CLEAR} authentication=required", "bind.protocol = grpc-tls"),
        ("certs.dir=c listeners=x=grpc@10.0.0.1:1", "grpc-tls on the listener x"),
        (f"{CLEAR} listeners=x=grpc-tls@10.0.0.1:1", "authentication = required"),
    ],
)
def test_a_node_that_others_reach_is_closed_or_told_insecure(text: str, lacks: str) -> None:
    """The error says what is missing; operations.insecure does not stand in."""
    assert f"lacks {lacks}. " in refusal_of(f"{text} operations.insecure=true")
    assert config_of(f"{text} insecure=true")
    assert config_of(f"{EXPOSED} certs.dir=c listeners=x=grpc@127.0.0.1:2")


def test_operations_have_a_flag_of_their_own() -> None:
    """Who opens the metrics opens nothing else."""
    text = "certs.dir=c operations.bind=10.0.0.1:2"
    assert "unless operations.tls or operations.insecure" in refusal_of(text)
    assert config_of(f"{text} operations.tls=true")
    assert config_of(f"{text} operations.insecure=true")


def test_a_key_in_place_of_its_path_is_not_repeated() -> None:
    """Errors go to logs."""
    for content in ("-----BEGIN-marker", "marker\n"):
        assert "marker" not in refusal_of(f"tls.key.file={content}")
