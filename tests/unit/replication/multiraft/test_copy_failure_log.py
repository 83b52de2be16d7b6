"""Failed snapshot installs are logged at most once in 10 s for each node."""

import asyncio
from unittest.mock import AsyncMock, Mock

from jepsen_like.sim.ports.scheduler import Scheduler
from replication.multiraft.install_sender import InstallSender
from replication.raft.events import InstallFailed
from replication.tasks import TaskOwner
from replication.types import ReplicaId


def test_the_limit_covers_all_groups_of_a_node_and_no_other_node(caplog):
    sender = InstallSender(
        settings=Mock(installs_max=2, retry_interval_ms=100),
        codec=Mock(),
        random=Mock(random=lambda: 0),
        peers=Mock(),
        tasks=TaskOwner(Mock()),
        copy_rate=Mock(),
    )

    async def fail_copies():
        """Fail a copy of the Raft groups 0 to 4 after 0, 1, 2, 9 and 11 seconds."""
        for group_id, (node_id, pause_s) in enumerate([(2, 1), (2, 1), (3, 7), (2, 2), (2, 1)]):
            group = Mock(group_id=group_id)
            group.node_of.return_value = node_id
            group.log.load_snapshot = AsyncMock(side_effect=TimeoutError)
            sender.begin_install(group, ReplicaId(1))
            await asyncio.sleep(pause_s)
            group.step.assert_called_once_with(InstallFailed(ReplicaId(1)))

    scheduler = Scheduler(1)
    loop = scheduler.new_loop("node")
    scheduler.complete(loop.create_task(fail_copies()), 60)
    scheduler.dispose([loop])
    assert [(event.msg, event.group, event.to_node) for event in caplog.records] == [
        ("copy_failed", 0, 2),
        ("copy_failed", 2, 3),
        ("copy_failed", 4, 2),
    ]
