"""Rules and dashboard are current and ask for what nodes tell; `promtool` runs each rule."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from prometheus_client import ProcessCollector

from contract.pages.alerts import ALERTS
from contract.pages.dashboard import dashboard
from contract.pages.monitoring import files
from streamlog.model.errors import Reason
from streamlog.node.metrics.catalog import METRICS, MetricKind
from tests.support.cases import for_each

ROOT = Path(__file__).parents[5]
MONITORING = ROOT / "deploy" / "monitoring"
BY_NAME = {alert.name: alert for alerts in ALERTS.values() for alert in alerts}
TARGETS = [target for panel in dashboard()["panels"] for target in panel.get("targets", ())]
needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="there is no promtool: apt-get install prometheus"
)
DAY = 86_400
AFTER_MINUTES = 60
"""Of samples, besides the time for which a rule must hold."""


def fsyncs(operation, slow):
    """A hundred a minute, of which so many take 0.5 to 1 s."""
    return histogram("fsync_seconds", f'operation="{operation}",', slow)


def histogram(name, labels, slow):
    counts = {"0.032": 100 - slow, "0.512": 100 - slow, "1.0": 100, "+Inf": 100}
    return "; ".join(f'{name}_bucket{{{labels}le="{le}"}} 0+{n}' for le, n in counts.items())


def lag(seconds, topic="t"):
    return (
        f'group_lag_seconds{{group="g",topic="{topic}",partition="0"}} {seconds};'
        ' topic_retention_seconds{topic="t"} 1000; @2 topic_retention_seconds{topic="t"} 1000'
    )


def certificate(days, due):
    return f"certificate_expiry_timestamp_seconds {days * DAY}; certificate_renewal_due {due}"


def cleaner(due, failing=0, read="0+9"):
    return (
        f'cleaner_due_seconds{{topic="t"}} {due}; cleaner_failing_replicas{{topic="t"}} {failing};'
        f" cleaner_read_bytes_total {read}"
    )


READY = 'queue_messages{queue="q",state="ready"}'
DONE = 'queue_acknowledged_total{queue="q"}'
PUBLISHED = 'messaging_messages_total{outcome="published"}'
COPIED = "replication_copied_bytes_total"
RESERVE = "disk_reserve_bytes 100"
CASES = {
    "NodeDown": (["up 0"], ["up 1", "@other up 0", "up 1x57 0 0 1"]),
    "NoNodeScraped": (["@other up 1"], ["up 1", "up 0"]),
    "NodeFailed": (["node_healthy 0"], ["node_healthy 1"]),
    "NodesCutOff": (
        ["cluster_nodes 3; cluster_live_nodes 2"],
        ["cluster_nodes 3; cluster_live_nodes 3"],
    ),
    "NoMetadataLeader": (
        ["metadata_leader 0; @2 metadata_leader 0", "metadata_leader 1; @2 metadata_leader 1"],
        ["metadata_leader 0; @2 metadata_leader 1", "metadata_leader 1; @other metadata_leader 1"],
    ),
    "PartitionsWithoutLeader": (
        ['partitions{state="without_leader"} 1'],
        ['partitions{state="without_leader"} 0; partitions{state="led"} 9'],
    ),
    "ReplicasFailed": (
        ['partitions{state="failed"} 1'],
        ['partitions{state="failed"} 0; partitions{state="led"} 9'],
    ),
    "DiskAlmostFull": ([f"disk_free_bytes 199; {RESERVE}"], [f"disk_free_bytes 200; {RESERVE}"]),
    "QueueLosesMessages": (
        ['queue_lost_total{queue="q"} 0x55 1'],
        ['queue_lost_total{queue="q"} 0x5 1', 'queue_lost_total{queue="q"} _x55 7'],
    ),
    "NodeNotReady": (["node_ready 0"], ["node_ready 1", "node_ready 1x62 0"]),
    "NodeProblem": (
        ['node_problems{problem="disk_full"} 1'],
        ['node_problems{problem="disk_full"} 0'],
    ),
    "NodeRestartsOften": (
        ["node_uptime_seconds 0+60x9 0+60x9 0+60x9 0+60x9 0+60"],
        ["node_uptime_seconds 0+60x9 0+60x9 0+60x9 0+60"],
    ),
    "NodeLeftOutOfService": (
        ['cluster_node_conditions{condition="maintenance"} 1'],
        ['cluster_node_conditions{condition="active"} 3'],
    ),
    "UnderReplicated": (["partitions_under_replicated 1"], ["partitions_under_replicated 0"]),
    # One failover elects thousands of leaders at once.
    "ElectionsFrequent": (["elections_started_total 0+1"], ["elections_started_total 0x32 5000"]),
    "MovesStalled": (
        ["cluster_moving_partitions 1; replication_copied_bytes_total 5"],
        [
            "cluster_moving_partitions 0; replication_copied_bytes_total 5",
            f"cluster_moving_partitions 1; {COPIED} 5; @2 {COPIED} 0+9",
        ],
    ),
    "DataDamaged": (["storage_damaged_ranges 1"], ["storage_damaged_ranges 0x65 1"]),
    "DiskFailing": (
        ["storage_damaged_ranges_found_total 0x9 4"],
        ["storage_damaged_ranges_found_total 0x9 2"],
    ),
    "DiskFillingUp": (
        [f"disk_free_bytes 10000-10; {RESERVE}"],
        [f"disk_free_bytes 10000-5; {RESERVE}"],
    ),
    "CleanerFailing": ([cleaner(5, failing=1)], [cleaner(5), cleaner(5, failing="0x65 1")]),
    "CleanerStuck": (
        [cleaner("0+60", read=7), cleaner("0+60", read=7) + "; @2 cleaner_read_bytes_total 0+9"],
        [cleaner("0+60"), cleaner(0, read=7), cleaner("0+60", failing=1, read=7)],
    ),
    "CleanerBehind": ([cleaner(1_801)], [cleaner(1_799), cleaner(1_801, failing=1)]),
    "ObjectStoreFailing": (
        ['tier_failing_replicas{topic="t"} 1'],
        ['tier_failing_replicas{topic="t"} 0x65 1'],
    ),
    "UploadsBehind": (
        ['tier_due_seconds{topic="t"} 1801'],
        [
            'tier_due_seconds{topic="t"} 1799',
            'tier_due_seconds{topic="t"} 1801; tier_failing_replicas{topic="t"} 1',
        ],
    ),
    "CompactionBlocksReaders": (
        ['cleaner_unreadable_replicas{topic="t"} 1'],
        ['cleaner_unreadable_replicas{topic="t"} 0x65 1'],
    ),
    "CompactionPostponed": (
        ['cleaner_postponed_seconds{topic="t"} 1801; @2 cleaner_postponed_seconds{topic="t"} 1900'],
        ['cleaner_postponed_seconds{topic="t"} 1799'],
    ),
    "FsyncSlow": ([fsyncs("journal", 2)], [fsyncs("journal", 0), fsyncs("sync", 2)]),
    "JournalAlmostFull": (
        ["journal_live_bytes 71; journal_limit_bytes 100"],
        ["journal_live_bytes 69; journal_limit_bytes 100"],
    ),
    "EventLoopSlow": (
        [histogram("event_loop_lag_seconds", "", 2)],
        [histogram("event_loop_lag_seconds", "", 0)],
    ),
    "RequestsFail": (
        ['node_errors_total{method="m",reason="OVERLOADED"} 0+1'],
        [
            'node_errors_total{method="m",reason="NOT_LEADER"} 0+1',
            'node_errors_total{method="m",reason="OVERLOADED"} 0x66 90',
        ],
    ),
    "ConnectionsNearLimit": (
        ["connections_open 81; connections_limit 100"],
        ["connections_open 79; connections_limit 100", "connections_open 5; connections_limit 0"],
    ),
    "ClockOff": (
        ["node_clock_ahead_seconds 2", "node_clock_ahead_seconds -2"],
        ["node_clock_ahead_seconds 0.5"],
    ),
    "RetentionStopped": (["node_clock_certain 0"], ["node_clock_certain 1x100 0"]),
    "CertificateExpires": ([certificate(13, 1)], [certificate(15, 1), certificate(1, 0)]),
    "LoginsFail": (
        ["logins_failed_total 0x55 11; @2 logins_failed_total 0x55 11"],
        ["logins_failed_total 0+1", "logins_failed_total 900"],
    ),
    "TransactionHoldsReaders": (
        ['transaction_oldest_open_seconds{topic="t"} 301'],
        ['transaction_oldest_open_seconds{topic="t"} 299'],
    ),
    "AbortedTransactionsNearLimit": (
        ['transactions_aborted_used_ratio{topic="t"} 0.6'],
        ['transactions_aborted_used_ratio{topic="t"} 0.4'],
    ),
    "TransactionalIdsNearLimit": (
        ["transactional_ids_used_ratio 0.6"],
        ["transactional_ids_used_ratio 0.4"],
    ),
    "GroupLagNearRetention": ([lag(501)], [lag(499), lag(10**9, topic="kept-for-ever")]),
    "GroupMembersStalled": (["groups_members_stalled 1"], ["groups_members_stalled 0"]),
    "GroupPartitionsUnowned": (["groups_partitions_unowned 1"], ["groups_partitions_unowned 0"]),
    "QueueNotWorked": (
        [f"{READY} 1; {DONE} 7"],
        [
            f"{READY} 1; {DONE} 0+1",
            f"{READY} 0; {DONE} 7",
            f'{READY} 1; {DONE} 7; messaging_queue_delays{{queue="q"}} 1',
        ],
    ),
    "MessagingCatalogStale": (["messaging_catalog_current 0"], ["messaging_catalog_current 1"]),
    "PublishersBlocked": (
        [f"messaging_blocked_connections 1; {PUBLISHED} 7"],
        [
            f"messaging_blocked_connections 1; {PUBLISHED} 0+9",
            f"messaging_blocked_connections 0; {PUBLISHED} 7",
        ],
    ),
    "MessagesRefused": (
        ['messaging_messages_total{outcome="refused"} 0x55 1'],
        ['messaging_messages_total{outcome="refused"} 5', f"{PUBLISHED} 0+9"],
    ),
    "TransientQueuesNearLimit": (
        ["messaging_transient_bytes 81; messaging_transient_limit_bytes 100"],
        ["messaging_transient_bytes 79; messaging_transient_limit_bytes 100"],
    ),
    "MqttMessagesDropped": (
        ['messaging_messages_total{outcome="dropped"} 0x55 1'],
        ['messaging_messages_total{outcome="dropped"} 5', f"{PUBLISHED} 0+9"],
    ),
    "MqttSessionsNearlyFull": (["mqtt_full_sessions 1"], ["mqtt_full_sessions 0"]),
    "MqttNearLimit": (
        ['mqtt_used_ratio{resource="sessions"} 0.81'],
        ['mqtt_used_ratio{resource="sessions"} 0.79'],
    ),
    "MqttForwardingStuck": (["mqtt_stuck_destinations 1"], ["mqtt_stuck_destinations 0"]),
    "MessagingQueueProblem": (
        ["messaging_queues_with_problems 1"],
        ["messaging_queues_with_problems 0"],
    ),
    "QueueNearRetention": (
        ['queue_retention_used_ratio{queue="q"} 0.6'],
        ['queue_retention_used_ratio{queue="q"} 0.4'],
    ),
    "QueueProblem": (['queue_problems{queue="q"} 1'], ['queue_problems{queue="q"} 0']),
    "QueueDeadLetters": (
        ['queue_dead_letters_total{queue="q"} 0x30 1'],
        ['queue_dead_letters_total{queue="q"} 5'],
    ),
}
"""By alert: samples that fire, and samples that do not. Each is series with ";" between them, and
their values a minute as promtool takes them; the last one goes on to the end. They are of node 1,
unless "@2" names another node, or "@other" another job."""


def series_of(text, minutes):
    for each in text.split(";"):
        found = re.fullmatch(r"\s*(?:@(\w+) )?(\w+)(?:\{(.*)\})? (.*)", each)
        assert found, each
        where, name, labels, values = found.groups("")
        job = "other" if where == "other" else "my-streamlog"
        name = name if name == "up" else f"streamlog_{name}"
        assert set(re.findall(r"(\w+)=", labels)) == labels_of(name), each
        yield {
            "series": f'{name}{{job="{job}",instance="node-{where or 1}",{labels}}}',
            "values": f"{values}x{minutes}",
        }


def labels_of(name):
    """Raises KeyError unless nodes or Prometheus make such a series."""
    others = {"up": set(), "ALERTS": {"alertname", "alertstate"}}
    for family in ProcessCollector(registry=None).collect():
        others |= {sample.name: set() for sample in family.samples}
    if name in others:
        return others[name]
    metric = METRICS[name.removesuffix("_bucket")]
    assert name.endswith("_bucket") == (metric.kind is MetricKind.HISTOGRAM), name
    return {*metric.labels, *(["le"] if metric.kind is MetricKind.HISTOGRAM else [])}


def promtool(*arguments):
    done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(("path", "text"), files().items(), ids=files())
def test_the_files_are_current(path, text):
    """`make pages` renews them."""
    assert (ROOT / path).read_text() == text


@for_each(
    [alert.expression for alert in BY_NAME.values()]
    + [target["expr"] + target["legendFormat"] for target in TARGETS],
)
def test_metrics_labels_and_their_values_exist(query):
    everywhere = {"job", "instance"}
    in_query = set(everywhere)
    selectors = re.findall(r"\b((?:streamlog|process)_\w+|up|ALERTS)\b(?:\{(\w[^}]*)\})?", query)
    assert selectors
    for name, matchers in selectors:
        in_query |= labels_of(name)
        for label, values in re.findall(r'(\w+)[=!~]+"([^"]*)"', matchers):
            assert label in everywhere | labels_of(name)
            if label not in {"job", "alertstate"}:
                meaning = METRICS[name.removesuffix("_bucket")].meaning
                assert set(values.split("|")) <= {*re.findall(r"\w+", meaning), *Reason.__members__}
    named = re.findall(r"\b(?:by|on) \(([^)]*)\)|\{\{(\w+)\}\}", query)
    assert set(re.findall(r"\w+", str(named))) <= in_query


@needs_promtool
@pytest.mark.parametrize("name", BY_NAME)
def test_a_rule_fires_for_its_trouble_only(name, tmp_path):
    """Once, not before its time, and with the labels that its summary names."""
    alert, (firing, quiet) = BY_NAME[name], CASES[name]
    assert firing
    assert quiet
    groups = yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"]
    (rule,) = (r for group in groups for r in group["rules"] if r["alert"] == f"Streamlog{name}")
    (tmp_path / "rule.yaml").write_text(yaml.dump({"groups": [{"name": name, "rules": [rule]}]}))
    end = alert.minutes + AFTER_MINUTES
    named = "".join(f',{label}!=""' for label in re.findall(r"\{(\w+)\}", alert.summary))

    def expect(minute, count, labels=""):
        return {
            "expr": f'count(ALERTS{{alertstate="firing"{labels}}}) or vector(0)',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": "{}", "value": count}],
        }

    early = [expect(alert.minutes - 1, 0)] if alert.minutes else []
    tests = [
        {
            "name": text,
            "interval": "1m",
            "input_series": list(series_of(text, end)),
            "promql_expr_test": [*early, expect(end, 1, named) if fires else expect(end, 0)],
        }
        for fires, texts in ((True, firing), (False, quiet))
        for text in texts
    ]
    (tmp_path / "test.yaml").write_text(yaml.dump({"rule_files": ["rule.yaml"], "tests": tests}))
    promtool("test", "rules", tmp_path / "test.yaml")


@needs_promtool
def test_prometheus_takes_the_example_and_the_queries_of_the_dashboard(tmp_path):
    promtool("check", "config", MONITORING / "prometheus.yaml")
    rules = [
        {"record": f"query{number}", "expr": target["expr"].replace("$__rate_interval", "1m")}
        for number, target in enumerate(TARGETS)
    ]
    (tmp_path / "rules.yaml").write_text(yaml.dump({"groups": [{"name": "all", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules.yaml")
