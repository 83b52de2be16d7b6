"""What operators see of the registry: its metrics, the doctor's findings, and moves of its replica."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import PartitionAssignment
from streamlog.model.subjects import ENTRY_OVERHEAD_BYTES, REGISTRY_BYTES_MAX
from streamlog.node.metrics.samples import MetricSamples
from streamlog.node.metrics.sources import _sample_registry
from tests.support.avro_schemas import FIRST, SECOND
from tests.support.simulated.doctor_world import DoctorWorld


@pytest.fixture
def world():
    with silence():
        made = DoctorWorld(groups_replication_factor=1, snapshot_records=10)
        made.complete(made.admin.register_schema("a", FIRST))
        yield made
        made.dispose()


def test_the_leader_reports_the_size(world):
    samples = MetricSamples()
    for node in (1, 2, 3):
        _sample_registry(samples, world.parts(node))
    size_bytes = ENTRY_OVERHEAD_BYTES + len(world.complete(world.admin.get_schema(1)).text)
    assert samples.values == {
        "streamlog_registry_schemas": {(): 1},
        "streamlog_registry_used_ratio": {(): size_bytes / REGISTRY_BYTES_MAX},
    }


@pytest.mark.long
def test_the_registry_moves_to_other_nodes_and_the_doctors_advice_works(world):
    admin = world.admin
    for name in "bcdefghijklm":
        world.complete(admin.register_schema(name, SECOND))
    before = world.complete(admin.list_subjects())
    other = next(node for node in (1, 2, 3) if not world.parts(node).registry.coordinators())
    world.complete(admin.move_partitions([PartitionAssignment("__schemas", 0, (other,))]))
    world.wait(lambda: any(each.is_leading for each in world.parts(other).registry.coordinators()))
    assert world.complete(admin.list_subjects()) == before
    (finding,) = world.finds("single_replica")
    assert "__schemas" in finding.problem
    world.type(finding.command)
    world.finds()
    assert world.complete(admin.register_schema("a", SECOND)).schema_id == 2
