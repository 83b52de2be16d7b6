"""A node is killed while Qpid JMS clients with `failover:` URLs use all three nodes."""

import pytest

from streamlog.client.sync import Client
from tests.jms import brokers
from tests.support.patience import PATIENT

pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize("role", ["queue-leader", "catalog-leader", "follower"])
def test_streamlog_loses_nothing_with_a_node(jvm, tmp_path, role):
    def kill(queue):
        with Client(broker.cluster.bootstrap, policy=PATIENT) as client:
            leaders = {
                f"{name}-leader": client.admin().describe_topic(topic).partitions[0].leader_node_id
                for name, topic in (("queue", f"mq.default.{queue}"), ("catalog", "__messaging"))
            }
        broker.cluster.kill(leaders.get(role) or min({1, 2, 3} - {*leaders.values()}))

    with brokers.streamlog(tmp_path) as broker:
        jvm.run("Failover.nothingConfirmedIsLost", broker, kill)
