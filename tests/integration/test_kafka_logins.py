"""librdkafka logs in to a real closed node in every way that there is."""

import asyncio
import json
import re
import threading
import time
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import jwt
import pytest
from confluent_kafka import KafkaError, Producer
from cryptography.hazmat.primitives.asymmetric import rsa

from streamlog.adapters.identity.jwt_keys import CLOCK_LEEWAY_MS
from streamlog.client.sync import Admin
from streamlog.tools.dev_cluster.api_key import ensure_admin_api_key
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from tests.support.patience import PATIENCE_S
from tests.support.processes.node_processes import until


class ClosedNode(LocalCluster):
    """With a second Kafka listener for client certificates, and an OpenID provider."""

    def __init__(self, root):
        ports = free_ports(4)
        super().__init__(root, 1, ports[:1], secure=True, kafka=True)
        self.mutual = f"{HOST}:{ports[3]}"
        self.key = rsa.generate_private_key(65_537, 2_048)
        public = jwt.algorithms.RSAAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
        (served := root / "provider").mkdir()
        (served / "keys").write_text(json.dumps({"keys": [{**public, "kid": "k"}]}))
        self.provider = HTTPServer((HOST, 0), partial(SimpleHTTPRequestHandler, directory=served))
        self.issuer = f"http://{HOST}:{self.provider.server_port}"

    def producer(self, **more):
        settings = {
            "bootstrap_servers": self.kafka_bootstrap,
            "security_protocol": "SASL_SSL",
            "ssl_ca_location": str(self.ca_file),
            **more,
        }
        return Producer({k if "_cb" in k else k.replace("_", "."): v for k, v in settings.items()})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = ClosedNode(tmp_path_factory.mktemp("closed"))
    threading.Thread(target=node.provider.serve_forever).start()
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_LISTENERS", f"mutual=kafka-mtls@{node.mutual}")
            patch.setenv("STREAMLOG_OIDC_ISSUER", node.issuer)
            patch.setenv("STREAMLOG_OIDC_JWKS_URL", f"{node.issuer}/keys")
            patch.setenv("STREAMLOG_OIDC_AUDIENCE", "streamlog")
            patch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "60000")
            asyncio.run(node.start())
        asyncio.run(ensure_admin_api_key(node))
        with Admin(node.bootstrap, security=node.security) as admin:
            admin.create_topic("orders")
        yield node
    finally:
        node.kill_all()
        node.provider.shutdown()
        node.provider.server_close()


def outcome(producer):
    """Of a large record: the error, or None."""
    results = []
    producer.produce("orders", bytes(900_000), on_delivery=lambda error, _: results.append(error))
    producer.flush(PATIENCE_S)
    return results[0]


@pytest.mark.quick
@pytest.mark.parametrize("way", ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "PLAIN with a key"])
def test_passwords_and_api_keys(node, way):
    secret = (node.token_file if "key" in way else node.password_file).read_text().strip()
    producer = partial(node.producer, sasl_mechanism=way.split()[0], sasl_username="admin")
    assert outcome(producer(sasl_password=secret)) is None
    errors = []
    wrong = producer(sasl_password=secret + "x", error_cb=errors.append)
    until(lambda: wrong.poll(0) and "credentials are wrong" in str(errors), "it is refused")
    assert secret not in node.log_of(1).read_text() + node.audit_file_of(1).read_text()


def test_a_client_certificate(node):
    producer = node.producer(
        bootstrap_servers=node.mutual,
        security_protocol="SSL",
        ssl_certificate_location=f"{node.certs}/client-admin/client.crt",
        ssl_key_location=f"{node.certs}/client-admin/client.key",
    )
    assert outcome(producer) is None


def test_jwts_are_renewed_on_the_connection(node, capfd):
    def token(_):
        end_s = int(time.time()) + 3
        claims = {
            "iss": node.issuer,
            "aud": "streamlog",
            "sub": "ann",
            "exp": end_s - CLOCK_LEEWAY_MS // 1_000,
        }
        return jwt.encode(claims, node.key, "RS256", {"kid": "k"}), time.time() + 1

    producer = node.producer(sasl_mechanism="OAUTHBEARER", oauth_cb=token, debug="broker")
    assert outcome(producer).code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    told = []

    def renewed():
        producer.poll(0)
        told.extend(re.findall(r"changed state \w+ -> (\w+)", capfd.readouterr().err))
        return bool(re.search(r"REAUTH( AUTH\w*)+ UP", " ".join(told)))

    until(renewed, "it logs in again")
