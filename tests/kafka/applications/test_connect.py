"""Workers of Kafka Connect run Debezium's connector on a real PostgreSQL."""

import json
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

from streamlog.tools.local_cluster import HOST, free_ports
from tests.kafka.applications import jars
from tests.support.patience import PATIENCE_S
from tests.support.processes.postgres import running_postgres

CHANGES, OFFSETS = "shop.public.accounts", "connect-offsets"
STORES = {"config": "connect-configs", "offset": OFFSETS, "status": "connect-status"}
HOUR_MS = 3_600_000
JSON = "org.apache.kafka.connect.json.JsonConverter"


@pytest.fixture
def postgres():
    with running_postgres("wal_level=logical") as server:
        yield server


@pytest.fixture
def plugins(tmp_path):
    jars.install(jars.DEBEZIUM)
    (folder := tmp_path / "plugins").mkdir()
    (folder / "debezium").symlink_to(jars.DEBEZIUM)
    return folder


class Worker:
    def __init__(self, site, name, plugins, port, more_settings=()):
        self.address = f"{HOST}:{port}"
        settings = {
            "bootstrap.servers": site.bootstrap,
            "group.id": "connect",
            "listeners": f"http://{self.address}",  # The default is every interface.
            "plugin.path": plugins,
            "plugin.discovery": "service_load",
            "offset.flush.interval.ms": 500,
            "scheduled.rebalance.max.delay.ms": 0,
            "offset.storage.partitions": 2,
            "status.storage.partitions": 2,
            **dict(more_settings),
        }
        for part in ("key", "value"):
            settings |= {f"{part}.converter": JSON, f"{part}.converter.schemas.enable": "false"}
        for store, topic in STORES.items():
            for key, value in {"topic": topic, **site.cleaning}.items():
                settings[f"{store}.storage.{key}"] = value
        main = "org.apache.kafka.connect.cli.ConnectDistributed"
        self.program = site.start(name, main, site.properties(name, settings))

    def ask(self, method, path, body=None):
        """Return the answer of the REST API, or None if the worker cannot give one yet."""
        with suppress(OSError), closing(HTTPConnection(self.address, timeout=PATIENCE_S)) as http:
            http.request(
                method, path, body and json.dumps(body), {"Content-Type": "application/json"}
            )
            response = http.getresponse()
            answer = response.read()
            assert response.status != 400, answer
            return json.loads(answer) if response.status < 300 else None
        return None

    def task_owner(self):
        """Return the address of the worker that runs the connector's task, if there is one."""
        task = self.ask("GET", "/connectors/shop/tasks/0/status") or {}
        assert task.get("state") != "FAILED", task["trace"]
        return task.get("state") == "RUNNING" and task["worker_id"]


def connector(site, postgres):
    topics = {"partitions": 2, "replication.factor": 3, "cleanup.policy": "compact"} | site.cleaning
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": HOST,
        "database.port": postgres.port,
        "database.user": "owner",
        "database.password": postgres.password,
        "database.dbname": "postgres",
        "topic.prefix": "shop",
        **{f"topic.creation.default.{key}": value for key, value in topics.items()},
    }


def test_debezium_follows_a_table_while_a_node_and_the_workers_are_replaced(
    site, postgres, plugins
):
    """In the end, a new worker knows the connector and its position only from cleaned topics."""
    postgres.sql("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
    postgres.sql("INSERT INTO accounts SELECT generate_series(0, 99), 0")
    *ports, last_port = free_ports(3)
    workers = [Worker(site, f"worker-{port}", plugins, port) for port in ports]
    for worker in workers:
        site.until(lambda w=worker: w.ask("GET", "/health"), "the worker has joined")
    wanted = connector(site, postgres)
    site.until(lambda: workers[0].ask("PUT", "/connectors/shop/config", wanted), "it is created")

    def is_copied():
        latest = {json.loads(each.key)["id"]: each.value for each in site.records(CHANGES)}
        rows = [json.loads(value)["after"] for value in latest.values() if value is not None]
        copy = {row["id"]: row["balance"] for row in rows if row}
        return len(copy) == len(rows) and copy == dict(postgres.sql("SELECT * FROM accounts"))

    def change():
        """Update all rows but the first, and delete one."""
        postgres.sql("UPDATE accounts SET balance = balance + id WHERE id > 0")
        postgres.sql("DELETE FROM accounts WHERE id = (SELECT max(id) FROM accounts)")

    def snapshot_of_first_row():
        return [each for each in site.records(CHANGES) if json.loads(each.key) == {"id": 0}]

    site.until(is_copied, "the snapshot is copied")
    site.until(lambda: site.records(OFFSETS), "the position is stored")
    change()
    killed = site.kill_leader_of(CHANGES)
    change()
    site.until(is_copied, "the changes are copied without that node")
    # While a cached leader is absent, Java's admin client waits a minute for each end offset.
    site.restart(killed)
    for _ in range(3):
        stored = site.records(OFFSETS)[-1].offset
        change()
        site.until(is_copied, "the changes are copied")
        site.until(lambda s=stored: site.records(OFFSETS)[-1].offset > s, "the position advances")
    snapshot = snapshot_of_first_row()

    owner = site.until(workers[0].task_owner, "the task runs")
    survivor, victim = sorted(workers, key=lambda each: each.address == owner)
    victim.program.kill()
    change()
    site.until(lambda: survivor.task_owner() == survivor.address, "the other worker takes over")
    site.until(is_copied, "the other worker continues")

    survivor.program.stop()
    for topic in (CHANGES, OFFSETS, STORES["status"]):
        site.await_cleaning(topic)
    change()
    last = Worker(site, "last", plugins, last_port)
    site.until(is_copied, "a new worker continues")
    assert site.until(last.task_owner, "the task runs")
    assert snapshot_of_first_row() == snapshot, "the connector has taken a second snapshot"


def test_an_exactly_once_source_writes_no_row_twice_after_its_worker_is_killed(
    site, postgres, plugins
):
    """The worker dies with rows in an open transaction, and a node dies too."""

    def start_worker(name):
        exactly_once = {"exactly.once.source.support": "enabled"}
        return Worker(site, name, plugins, free_ports(1)[0], exactly_once)

    def configure(worker, commit_every_ms):
        wanted = connector(site, postgres) | {
            "exactly.once.support": "required",
            "transaction.boundary": "interval",
            "transaction.boundary.interval.ms": commit_every_ms,
            "producer.override.transaction.timeout.ms": HOUR_MS,
        }
        site.until(lambda: worker.ask("PUT", "/connectors/shop/config", wanted), "it is configured")

    def insert(ids):
        postgres.sql(f"INSERT INTO accounts SELECT generate_series({ids[0]}, {ids[-1]}), 0")

    def ids(isolation):
        return sorted(json.loads(each)["after"]["id"] for each in site.values(CHANGES, isolation))

    site.admin.create_topic(CHANGES, partitions=2)  # Compaction would hide duplicates.
    postgres.sql("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
    insert(range(100))
    first = start_worker("first")
    configure(first, commit_every_ms=HOUR_MS)
    site.until(lambda: len(ids("read_uncommitted")) >= 100, "the snapshot is written")
    first.program.kill()
    assert ids("read_committed") == []

    site.restart(site.kill_leader_of(CHANGES))
    second = start_worker("second")
    site.until(lambda: len(ids("read_uncommitted")) >= 200, "the snapshot is written again")
    configure(second, commit_every_ms=500)
    insert(range(100, 200))
    site.until(lambda: 199 in ids("read_committed"), "the new rows are committed")
    second.program.stop()

    insert(range(200, 300))
    start_worker("third")
    site.until(lambda: set(ids("read_committed")) == set(range(300)), "all rows are committed")
    assert ids("read_committed") == list(range(300))
