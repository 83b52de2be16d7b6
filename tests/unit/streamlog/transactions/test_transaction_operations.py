"""An operator finds and ends transactions with the commands, the doctor and the metrics."""

import asyncio
import json
import random
import re
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.scheduler import silence
from streamlog.cli.topics.erase_text import format_erasure_report
from streamlog.client import Admin, Client, ClientError, PartitionAssignment, Security
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.node.operations import OperationsHandler
from streamlog.partitions import transactions as in_partitions
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import write_txn_markers as markers
from streamlog.tools.console.group_state import group_badge
from streamlog.tools.doctor import cleaning, stalls
from streamlog.tools.doctor.checks import transactions as checks
from streamlog.transactions import admin_service, machine
from streamlog.transactions.inspection import TransactionInspector
from streamlog.transactions.markers import TransactionMarkers
from tests.support.doctor_commands import proves
from tests.support.simulated.compacted_world import RARE_HEARTBEATS
from tests.support.simulated.data_directories import export
from tests.support.simulated.doctor_world import DoctorWorld
from tests.support.simulated.transaction_world import TransactionWorld

OK = ErrorCode.NONE
HOUR_MS = 3_600_000


class OperatorWorld(TransactionWorld):
    type: Any = DoctorWorld.type
    all_findings: Any = DoctorWorld.findings

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.log_in(self.admin)
        self.client = Client(**self.connection)
        self.operator = self.client.admin()

    def leader_of(self, topic):
        """Unlike the inherited method, this allows for nodes without a replica."""
        self.run(0.2)
        return self.complete(self.operator.describe_topic(topic)).partitions[0].leader_node_id

    def leader(self):
        return self.leader_of("c")

    def log_in(self, token):
        """Choose who types the commands."""
        self.connection: dict[str, Any] = {
            "bootstrap": self.cluster.addresses,
            "environment": client_environment(self.network, SimClock(self.loop), random.Random(1)),
            "security": Security(token=token),
        }

    def refusal(self, line):
        """Return the error of a command that must fail."""
        with pytest.raises((ClientError, CommandFailed)) as failure:
            self.type(line)
        return str(failure.value)

    def json(self, line):
        text = self.type(f"streamlog {line} -o json")
        return json.loads(re.sub(r"(?m)^note: .*\n", "", text))

    def findings(self, *about):
        """Return the findings whose checks have one of these words, or else "transaction"."""
        words = about or ["transaction"]
        return [e for e in self.all_findings() if any(w in e.check for w in words)]

    def metrics(self):
        life: Any = self.node(1).life
        text = (
            self.at(1, OperationsHandler(life.node, life.clock).handle_request("/metrics"))
            .body()
            .decode()
        )
        found = re.findall(r'^streamlog_(\w+)(?:\{topic="c"\})? (.*)$', text, re.MULTILINE)
        return {name: float(value) for name, value in found}

    def group(self):
        return self.complete(self.operator.describe_group("g"))

    def dispose(self):
        self.complete(self.client.close(0))
        super().dispose()


@pytest.fixture
def make_world(monkeypatch):
    monkeypatch.setattr(checks, "LONG_TRANSACTION_MS", 5_000)
    worlds = []

    def make(*arguments, **options):
        worlds.append(OperatorWorld(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


def running(world, name="p"):
    """Return a producer whose transaction has a record in "c" and an offset in the group "g"."""
    producer = world.producer(name, own_epochs=True, timeout_ms=HOUR_MS)
    producer.write(b"open")
    assert producer.stage(1) == OK
    return producer


def states(world, more=""):
    return {e["transactional_id"]: e["state"] for e in world.json(f"transaction list {more}")}


def lose_markers(monkeypatch):
    """Have coordinators believe that markers are stored, as after a forced recovery of a partition."""

    async def lost(*_):
        pass

    monkeypatch.setattr(TransactionMarkers, "_send_until_stored", lost)


def test_a_transaction_is_listed_described_and_aborted(make_world):
    world = make_world(nodes=3)
    assert world.type("streamlog transaction list") == "no transaction is open\n"
    world.put((b"k", b"before"))
    world.producer("idle")
    producer = running(world)
    world.put((b"k", b"after"))
    assert (states(world), states(world, "--all")) == (
        {"p": "open"},
        {"p": "open", "idle": "empty"},
    )
    text = world.type("streamlog transaction describe p")
    assert re.search(r"\np +open .* +1 +1 +admin .*partition c/0 +1 .*group g ", text, re.DOTALL)

    assert world.type("streamlog transaction abort p --dry-run").startswith("would abort the tr")
    assert "needs --yes" in world.refusal("streamlog transaction abort p")
    assert "has no lost transaction" in world.type("streamlog transaction abort p --lost")
    assert world.values() == [b"before"]
    assert world.json("transaction abort p --yes")["aborted"]
    assert (world.values(), states(world)) == ([b"before", b"after"], {})
    assert producer.commit() != OK
    assert world.complete(world.operator.group_offsets("g")) == {}
    (audited,) = (e for e in world.events("change") if e["method"].endswith("/AbortTransaction"))
    assert (audited["principal"], audited["request"]["transactional_id"]) == ("User:admin", "p")

    assert "its state is aborted" in world.type("streamlog transaction abort p")
    for verb in ("describe", "abort"):
        assert "transaction list --all" in world.refusal(f"streamlog transaction {verb} nobody")
    assert "249 printable" in world.refusal(f"streamlog transaction describe {'x' * 250}")


def test_pages_return_each_id_once(make_world):
    world = make_world()
    names = [f"p{number}" for number in range(5)]
    for name in names:
        world.producer(name)
    listed, token = [], ""
    for size in (2, 2, 1):
        page = world.call(
            "ListTransactions", world.admin, page_size=2, page_token=token, include_idle=True
        )
        assert len(page.transactions) == size
        listed, token = [*listed, *page.transactions], page.next_page_token
    assert (sorted(each.transactional_id for each in listed), token) == (names, "")
    assert world.outcome("ListTransactions", world.admin, page_token="eA==") == "INVALID_REQUEST"


def test_an_abort_spares_a_later_transaction(world):
    producer = running(world)
    serial = world.json("transaction describe p")["serial"]
    assert producer.commit() == OK
    producer.write(b"later")
    assert not world.complete(world.operator.abort_transaction("p", serial=serial)).aborted
    assert (producer.commit(), world.values()) == (OK, [b"open", b"later"])


def test_a_transaction_that_ends_during_a_search_is_not_lost(world, monkeypatch):
    producer, entries = running(world), TransactionInspector._fetch_entries

    async def after_commit(inspection, names):
        coordinator = world.parts(1).transactions.coordinators()[0]
        identity = coordinator.state.get(producer.name).producer
        await coordinator.end_transaction(producer.name, identity, commit=True, new_epoch=True)
        while coordinator.active_transactions():
            await asyncio.sleep(0.01)
        return await entries(inspection, names)

    monkeypatch.setattr(TransactionInspector, "_fetch_entries", after_commit)
    assert world.json("transaction describe p")["members"] == []


@proves("transaction_lost", "transaction abort")
def test_a_forced_recovery_loses_transactions_and_the_abort_clears_them(make_world):
    world = make_world(nodes=4)
    operator = world.operator
    moves = [PartitionAssignment(topic, 0, (1,)) for topic in ("c", "t", "__consumer_offsets")]
    moves.append(PartitionAssignment("__transactions", 0, (2, 3, 4)))
    world.complete(operator.set_controllers([1]))
    world.complete(operator.move_partitions(moves, force=True))
    world.run(10)
    world.stop(2)
    world.run(5)
    running(world)
    assert world.producer("only-offsets", own_epochs=True).stage(2) == OK
    world.put((b"k", b"plain"))
    world.stop(3, 4)
    world.start(2)
    world.run(10)

    async def recover():
        network = SimNetwork(world.fabric, "operator", world.loop, node_id=9)
        environment = client_environment(network, SimClock(world.loop), random.Random(2))
        async with Admin(address := world.node(2).address, environment=environment) as as_node:
            await as_node.force_recover(
                address, "__transactions", 0, accept_data_loss="__transactions/0"
            )

    world.complete(recover())
    world.run(5)
    assert (states(world), world.values()) == ({"p": "lost", "only-offsets": "lost"}, [])
    assert "open transaction" in world.refusal("streamlog group delete g --yes")
    first, second = world.findings()
    assert re.match(r"a transaction of p .* in 1 partition and 1 consumer group for", first.problem)

    successor = world.producer("p", own_epochs=True)
    successor.write(b"new")
    assert "check the application's data" in world.type(f"{first.command} --yes")
    world.type(f"{second.command} --yes")
    assert successor.commit() == OK
    assert (world.values(), world.findings()) == ([b"plain", b"new"], [])
    assert world.complete(operator.group_offsets("g")) == {}
    world.type("streamlog group delete g --yes")


def test_a_lost_marker_of_a_known_commit_is_stored_as_a_commit(world, monkeypatch):
    producer = running(world)
    lose_markers(monkeypatch)
    assert (producer.commit(), world.values()) == (OK, [])
    assert "lost, but committed" in world.type("streamlog transaction describe p")
    assert world.type("streamlog transaction abort p --yes").startswith("committed the lost")
    assert world.values() == [b"open"]
    assert [e.offset for e in world.complete(world.operator.group_offsets("g")).values()] == [1]


def abort_by_kafka(world, identity):
    topics = [markers.WritableTxnMarkerTopic("c", [0])]
    marker = markers.WritableTxnMarker(identity[0], identity[1], topics=topics)
    request = markers.WriteTxnMarkersRequest([marker])
    return world.connect("c").ask(request).markers[0].topics[0].partitions[0].error_code


@pytest.mark.parametrize("commit", [True, False, None])
def test_kafkas_abort_ends_a_lost_part_as_its_coordinator_has_decided(world, monkeypatch, commit):
    producer = running(world)
    identity = producer.identity
    lose_markers(monkeypatch)
    assert commit is None or producer.end(commit) == OK
    world.put((b"k", b"after"))
    assert abort_by_kafka(world, identity) == (ErrorCode.INVALID_TXN_STATE if commit else OK)
    assert world.values() == ([b"open", b"after"] if commit else [b"after"])


def test_kafkas_abort_gets_a_code_that_is_retried_if_no_majority_answers(world, monkeypatch):
    identity = running(world).identity
    for failure in (TimeoutError(), StreamlogError(Reason.OFFSET_NOT_AVAILABLE, "a new leader")):
        monkeypatch.setattr(type(world.replica(1)), "last_offset", AsyncMock(side_effect=failure))
        lose_markers(monkeypatch)
        assert abort_by_kafka(world, identity) == ErrorCode.NOT_LEADER_OR_FOLLOWER


@proves("transaction_holds_readers", "transaction abort")
def test_the_doctor_and_the_metrics_show_a_transaction_that_holds_readers_up(make_world):
    world = make_world()
    running(world)
    assert world.findings() == []
    world.run(6)
    (finding,) = world.findings()
    assert finding.problem.startswith(
        "the transaction of p has held up the committed readers of c/0"
    )
    assert "times out in 59.9 min" in finding.remedy
    metrics = world.metrics()
    assert metrics["transaction_oldest_open_seconds"] >= 6
    assert (metrics["transactions_active"], metrics["transactional_ids"]) == (1, 1)
    assert metrics["transactional_ids_used_ratio"] == 1 / machine.IDS_MAX
    assert world.json("topic describe c")["records"] == 1
    world.type(f"{finding.command} --yes")
    assert running(world, "other").commit() == OK
    metrics = world.metrics()
    counted = [metrics[f"transactions_{e}_total"] for e in ("committed", "aborted", "timed_out")]
    assert (counted, metrics["transaction_oldest_open_seconds"]) == ([1, 1, 1], 0)
    assert (world.findings(), world.json("topic describe c")["records"]) == ([], None)


@proves("transaction_holds_readers", "transaction describe")
def test_a_transaction_that_is_being_committed_is_not_aborted(world, monkeypatch):
    producer, send = running(world), TransactionMarkers._send_until_stored

    async def nowhere(markers, _, marker):
        await send(markers, (10**9, 0), marker)

    monkeypatch.setattr(TransactionMarkers, "_send_until_stored", nowhere)
    assert producer.commit() == OK
    world.run(5)
    (finding,) = world.findings()
    assert "committing" in world.type(finding.command)
    assert "cannot be aborted any more" in world.refusal("streamlog transaction abort p --yes")


@proves("aborted_transactions_near_limit", "topic describe")
def test_a_partition_near_its_limit_of_aborted_transactions_is_shown(make_world, monkeypatch):
    monkeypatch.setattr(in_partitions, "ABORTED_MAX", 4)
    world = make_world()
    for count in (1, 2, 3):
        assert (running(world).abort(), len(world.findings())) == (OK, count == 3)
    (finding,) = world.findings()
    assert finding.problem == "c/0 has 3 of at most 4 aborted transactions"
    assert "up to 3" in world.type(finding.command)
    assert world.metrics()["transactions_aborted_used_ratio"] == 0.75


def test_a_group_is_not_blamed_for_a_transaction(make_world, monkeypatch):
    world = make_world(**RARE_HEARTBEATS)
    monkeypatch.setattr(stalls, "STUCK_MS", 5_000)
    monkeypatch.setattr(stalls, "RESTART_GRACE_MS", 1_000)
    world.put((b"k", b"read"))
    world.complete(world.operator.reset_group_offsets("g", {("c", 0): 1}, create=True))
    consumer = world.client.consumer(group="g", topics=["c"], auto_commit_ms=None)
    world.complete(consumer.__aenter__())
    reading = world.loop.create_task(consumer.getone())
    producer = world.producer(timeout_ms=HOUR_MS)
    producer.write(b"open")
    world.configure(retention_ms=100_000)
    world.run(65)
    near, *others = world.findings("group")
    assert (near.check, others) == ("group_near_retention", [])
    assert near.remedy.startswith("End the transaction of p")
    assert "! held: the transaction of p" in world.type("streamlog group describe g")
    group = world.group()
    assert group_badge(group, stalls.find_stall(group, 0)).text == "held up"

    assert (producer.abort(), world.group().lag_records) == (OK, 0)
    world.put((b"k", b"next"))
    assert (world.group().lag_records, world.group().lag_is_upper_bound) == (1, True)
    world.wait(reading.done)
    world.complete(consumer.__aexit__(None, None, None))


def test_a_queue_is_not_blamed_for_a_transaction(make_world):
    world = make_world(**RARE_HEARTBEATS)
    world.create(bindings=[{"topic": "c"}])
    world.configure(retention_ms=100_000)
    assert running(world, "aborted").abort() == OK
    world.put((b"k", b"ready"))
    running(world)
    world.run(65)
    (near,) = world.findings("queue")
    assert near.remedy.startswith("Start more workers")
    world.settle("ACK", world.receive())
    world.run(1)
    (near,) = world.findings("queue")
    assert near.remedy.startswith("End the transaction of p")
    assert (world.status().unread, world.status().unread_is_upper_bound) == (1, True)


DESCRIBES = ("topic describe c", "queue describe jobs", "group describe g")


def add_readers(world):
    world.type("streamlog queue create jobs --topic c")
    world.complete(world.operator.reset_group_offsets("g", {("c", 0): 0}, create=True))


def holders(world):
    """Return the transactional ids that the topic's, the queue's and the group's descriptions name."""
    found = (world.json(line)["held_by_transactions"] for line in DESCRIBES)
    return [[each["transactional_id"] for each in some] for some in found]


def test_descriptions_name_a_transaction_that_has_held_them_up_for_a_while(world):
    add_readers(world)
    producer = running(world)
    assert world.producer("offsets", own_epochs=True).stage(2) == OK
    world.producer("elsewhere").write(b"x", topic="t")
    assert holders(world) == [[], [], []]
    world.run(11)
    assert holders(world) == [["p"], ["p"], ["p", "offsets"]]
    for line in DESCRIBES:
        text = world.type(f"streamlog {line}")
        assert re.search(r"! held: .* of p .*c/0.*run: streamlog transaction describe p", text)
    assert re.search(r"of offsets \(.*\) has staged offsets", text)
    assert "transaction list" not in text

    rights = ("DESCRIBE topic c", "READ topic c", "DESCRIBE group g", "DESCRIBE group jobs")
    world.log_in(world.user("alice", *rights))
    assert holders(world) == [[], [], []]
    assert "c/0 wait for an open transaction" in world.type("streamlog group describe g")
    world.log_in(world.admin)
    assert producer.commit() == OK
    assert holders(world) == [[], [], ["offsets"]]


def test_descriptions_name_a_lost_transaction_at_once(world, monkeypatch):
    add_readers(world)
    producer = running(world)
    lose_markers(monkeypatch)
    assert producer.commit() == OK
    world.run(2)
    assert holders(world) == [["p"]] * 3
    assert "of p (lost, " in world.type("streamlog topic describe c")


@pytest.mark.parametrize("trouble", ["older cluster", "silent node"])
def test_descriptions_do_not_wait_for_the_lookup_of_transactions(make_world, monkeypatch, trouble):
    if trouble == "older cluster":
        service = admin_service.TransactionAdminService.service
        monkeypatch.setattr(
            admin_service.TransactionAdminService,
            "service",
            lambda *arguments: replace(service(*arguments), unary={}),
        )
    else:
        monkeypatch.setattr(TransactionInspector, "list_page", lambda *_: asyncio.sleep(3_600))
    world = make_world()
    add_readers(world)
    running(world)
    world.run(11)
    assert holders(world) == [[], [], []]
    began_s = world.loop.time()
    world.type("streamlog group describe g")
    assert world.loop.time() - began_s < (0.5 if trouble == "older cluster" else 1.5)


def test_an_erasure_and_the_cleaner_say_that_they_wait_for_a_transaction(world, monkeypatch):
    monkeypatch.setattr(cleaning, "CLEANING_OVERDUE_MS", 5_000)
    world.put((b"secret", b"erased"))
    producer = running(world)
    receipt = world.complete(world.operator.erase_keys("c", ["secret"]))
    world.run(10)
    text = format_erasure_report(world.complete(world.operator.check_erasure("c", receipt)), "")
    assert "1 replica waiting" in text
    assert "waits for the transactions that were open" in text
    assert "waits for the open transaction of p" in world.type("streamlog topic describe c")
    assert (world.findings("clean"), world.metrics()["cleaner_due_seconds"]) == ([], 0)
    assert producer.commit() == OK
    world.type(f"streamlog topic check-erasure c {receipt} --timeout 60")
    assert world.values() == [b"open"]


def test_acls_on_transactional_ids(world):
    running(world, "eu.1")
    running(world, "us.1")
    token = world.user("alice", "DESCRIBE topic c")
    world.type("streamlog acl allow alice --operation describe --transactional-id eu. --prefix")
    decisions = world.json("access check --user alice --transactional-id eu.1")
    assert {e["operation"]: e["allowed"] for e in decisions} == {"WRITE": False, "DESCRIBE": True}
    refusal = world.refusal("streamlog acl allow alice --consumer --transactional-id x")
    assert "a transactional id has no operation read" in refusal

    world.log_in(token)
    assert states(world) == {"eu.1": "open"}
    members = world.json("transaction describe eu.1")["members"]
    assert [(each["topic"], each["group"]) for each in members] == [("c", ""), ("", "")]
    assert "DESCRIBE transactional id" in world.refusal("streamlog transaction describe us.1")
    assert "WRITE transactional id" in world.refusal("streamlog transaction abort eu.1 --yes")
    world.log_in(world.admin)
    world.type("streamlog acl allow alice --producer --transactional-id eu.1")
    assert len(world.json("acl list --transactional-id eu.1")) == 2
    world.log_in(token)
    assert world.json("transaction abort eu.1 --yes")["aborted"]


def test_the_files_of_a_log_with_transactions_are_dumped_and_verified(make_world, tmp_path):
    world = make_world(**RARE_HEARTBEATS)
    producer = world.producer(timeout_ms=HOUR_MS)
    for commit in (True, False, None):  # Segments end inside the transactions.
        producer.write(*(random.Random(number).randbytes(9_000) for number in range(3)))
        assert commit is None or producer.end(commit) == OK
    world.run(40)
    world.stop(1)
    directory = export(world.node(1).disk, tmp_path / "node")
    world.type(f"streamlog log verify {directory}")  # It exits with code 0.
    text = world.type(f"streamlog log dump {directory}")
    events = re.findall(r"transaction: (\w+) of producer \d+, epoch 0(.*)", text)
    begins = [("begin", f", number {number} of p") for number in (1, 2, 3)]
    assert events == [begins[0], ("commit", ""), begins[1], ("abort", ""), begins[2]]
    assert text.count("transactional True") == 9


def test_a_reset_blames_staged_offsets_and_not_members(world):
    running(world)
    refusal = world.refusal("streamlog group reset g --topic t:0 --to 0 --yes")
    assert "stop its producer" in refusal
    assert "members" not in refusal


def test_a_description_does_not_nest_the_quotes_of_an_id(world):
    running(world, "my tx")
    world.run(11)
    assert "; run: streamlog transaction describe 'my tx'\n" in world.type(
        "streamlog topic describe c"
    )


def test_an_unconfirmed_leader_does_not_tell_kafkas_abort_that_nothing_is_open(world, monkeypatch):
    monkeypatch.setattr(type(world.replica(1)), "last_offset", AsyncMock(side_effect=TimeoutError))
    assert abort_by_kafka(world, (7, 0)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
