"""A Flink job with the exactly-once KafkaSink is killed, and is restored from its checkpoint."""

import subprocess
from collections import Counter
from pathlib import Path

import pytest

from streamlog.tools.local_cluster import HOST
from tests.kafka.applications import jars

HERE = Path(__file__).parent
SUBTASKS, STAGE = 2, 200
LOOPBACK = {
    # By default, Flink listens on every interface. There is no web UI without flink-runtime-web.
    **dict.fromkeys(("jobmanager.bind-host", "jobmanager.rpc.address"), HOST),
    **dict.fromkeys(("taskmanager.bind-host", "taskmanager.host"), HOST),
    **dict.fromkeys(("rest.bind-address", "rest.address"), HOST),
    "rest.bind-port": 0,
    "web.submit.enable": "false",
    "web.cancel.enable": "false",
}


@pytest.fixture(scope="module")
def class_path(tmp_path_factory):
    """Compile the job. Flink could not load the classes of a source file that `java` runs."""
    jars.install(jars.FLINK)
    classes, flink = tmp_path_factory.mktemp("flink"), f"{jars.FLINK}/*"
    javac = ["javac", "-proc:none", "-cp", flink, "-d", classes, HERE / "FlinkCopy.java"]
    subprocess.run(javac, check=True)
    return f"{classes}:{flink}"


def start_job(site, name, class_path, naming):
    """Start the job from the latest retained checkpoint, if there is one."""
    folder = site.directory / "checkpoints"
    settings = LOOPBACK | {
        "parallelism.default": SUBTASKS,
        "restart-strategy.type": "none",  # A restart would hide an error of the sink.
        "heartbeat.timeout": "5 min",
        "execution.checkpointing.interval": "500 ms",
        "execution.checkpointing.min-pause": "500 ms",
        "execution.checkpointing.dir": folder.as_uri(),
        "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
    }
    if complete := [each.parent for each in folder.glob("*/chk-*/_metadata")]:
        latest = max(complete, key=lambda each: int(each.name.removeprefix("chk-")))
        settings["execution.state-recovery.path"] = latest.as_uri()
    arguments = site.bootstrap, site.properties(name, settings), naming
    return site.start(name, "FlinkCopy", *arguments, class_path=class_path)


def hosts_listened_on(program):
    lines = subprocess.check_output(["ss", "-Hltnp"], text=True).splitlines()
    addresses = [line.split()[3] for line in lines if f"pid={program.process.pid}," in line]
    return {each.rpartition(":")[0].strip("[]").removeprefix("::ffff:") for each in addresses}


def output(site, isolation):
    return Counter(each.decode() for each in site.values("output", isolation))


@pytest.mark.parametrize("naming", ["INCREMENTING", "POOLING"])
def test_a_restored_job_writes_every_record_once(site, class_path, naming):
    """The kill leaves two kinds of open transaction, and then a node is killed too.

    The restored job must commit the one that its checkpoint includes, because it will not read those
    records again. It must abort the later ones. To find them, INCREMENTING tries transactional ids
    in turn, and POOLING lists them through the admin API.
    """
    site.admin.create_topic("input", partitions=SUBTASKS)
    site.admin.create_topic("output", partitions=3)
    producer, sent = site.client.producer(), Counter()

    def send(stage, partitions=range(SUBTASKS)):
        values = [f"{stage}-{number}" for number in range(STAGE)]
        for number, value in enumerate(values):
            partition = partitions[number % len(partitions)]
            producer.send_nowait("input", value.encode(), partition=partition)
        producer.flush()
        sent.update(values)
        return set(values)

    def await_committed():
        site.until(lambda: output(site, "read_committed") >= sent, "all input is committed")

    first = start_job(site, "first", class_path, naming)
    committed = send("committed")
    await_committed()
    assert hosts_listened_on(first) == {HOST}

    producer.send("input", b"freeze", partition=0)
    sent["freeze"] = 1
    site.until(lambda: "FROZEN" in first.output, "a checkpoint is complete but not committed")
    aborted = send("aborted", partitions=[1])  # The other subtask still works.
    site.until(lambda: output(site, "read_uncommitted") == sent, "the records are written")
    first.kill()
    assert set(output(site, "read_committed")) == committed
    assert [each.state for each in site.admin.list_transactions()].count("open") >= 2

    killed = site.kill_leader_of("output")
    send("while-down")
    start_job(site, "second", class_path, naming)
    await_committed()
    site.restart(killed)
    send("before-failover")
    site.kill_leader_of("input")
    send("after-failover")
    await_committed()

    site.until(lambda: not site.admin.list_transactions(), "no transaction is open")
    assert output(site, "read_committed") == sent
    assert Counter(each.value.decode() for each in site.records("output")) == sent
    assert output(site, "read_uncommitted") == sent + Counter(aborted)
