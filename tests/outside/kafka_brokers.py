"""Starts the nodes or the real Kafka for the suites of Kafka's clients."""

import os
from contextlib import contextmanager
from unittest.mock import patch

from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from benchmarks.peers import kafka
from tests.outside.suite import Original
from tests.support.brokers import running_streamlog

ORIGINAL = Original(f"Kafka {kafka.VERSION}", kafka.install)
SCRAM_LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule required;"


class SmallKafka(kafka.Kafka):
    """Real brokers that start quickly, with one partition in each internal topic."""

    flags = kafka.QUICK_START

    def __init__(self, directory, nodes, settings=()):
        super().__init__(directory, nodes)
        self.settings = {
            "min.insync.replicas": 1,
            "default.replication.factor": nodes,
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": nodes,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": nodes,
            "transaction.state.log.min.isr": 1,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": "true",
            **dict(settings),
        }

    def listen(self, plain, sasl):
        """Give a single broker these addresses, without and with logins."""
        listeners = f"PLAINTEXT://{plain},SASL://{sasl}"
        self._addresses[1] = self.bootstrap = plain
        self.settings = {
            "listeners": f"{listeners},CONTROLLER://{self._internal_addresses[1]}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
            "listener.name.sasl.scram-sha-256.sasl.jaas.config": SCRAM_LOGIN,
            "listener.name.sasl.scram-sha-512.sasl.jaas.config": SCRAM_LOGIN,
            **self.settings,
        }


@contextmanager
def running_nodes(directory, nodes, settings, **options):
    """Yield a started cluster whose nodes have these settings."""
    variables = {f"STREAMLOG_{k.upper().replace('.', '_')}": str(v) for k, v in settings.items()}
    with (
        patch.dict(os.environ, variables),
        running_streamlog(directory, nodes, **options) as cluster,
    ):
        yield cluster


def requiring_logins(directory, password):
    """Return the settings of nodes that require logins, and give `admin` this password."""
    (file := directory / "admin.password").touch(0o600)
    file.write_text(password)
    return {"authentication": "required", "admin.password.file": file}


def set_password(admin: AdminClient, user, password, mechanism=ScramMechanism.SCRAM_SHA_256):
    """Create a user's SCRAM credential."""
    info = ScramCredentialInfo(mechanism, 4_096)
    change = UserScramCredentialUpsertion(user, info, password.encode())
    admin.alter_user_scram_credentials([change])[user].result()
