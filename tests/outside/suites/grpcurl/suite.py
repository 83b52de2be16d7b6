"""grpcurl uses a secured cluster through reflection, without any of our files."""

import asyncio
import json
import subprocess

from benchmarks.peers.peer import install_conda
from streamlog.client.sync import Client
from tests.outside.suite import FAILED, PASSED, Outcome, Suite
from tests.support.brokers import running_streamlog
from tests.support.patience import PATIENCE_S

VERSION = "1.9.3"
RECORD = {"key": "YmlrZS0x", "value": "b3V0"}
FROM_START = {"topic": "rides", "start": "OFFSET_SPEC_EARLIEST", "until_end": True}
SERVICES = "AdminService", "GroupService", "LogService", "RecordService"
STEPS = [
    ("list", None, [f"streamlog.v1.{name}" for name in SERVICES]),
    ("describe", None, ["rpc Subscribe", "rpc Consume"]),
    ("describe streamlog.v1.Record", None, ["sint64 timestamp_delta_ms = 5;"]),
    ("grpc.health.v1.Health/Check", {}, ['"SERVING"']),
    ("streamlog.v1.AdminService/CreateTopic", {"name": "rides", "partition_count": 1}, ["rides"]),
    ("streamlog.v1.RecordService/Publish", {"topic": "rides", "records": [RECORD]}, ["results"]),
    ("streamlog.v1.RecordService/Subscribe", FROM_START, list(RECORD.values())),
    ("streamlog.v1.AdminService/DescribeTopic", {"name": "rides"}, ["partitions"]),
    ("streamlog.v1.GroupService/FindCoordinator", {"group": "billing"}, ["{"]),
]
"""Each step has grpcurl's arguments, its request, and the texts that it must print."""


def install(job):
    asyncio.run(install_conda("grpcurl", VERSION, job.downloads / "conda"))


def run(job):
    outcomes = {}
    with running_streamlog(job.scratch, secure=True) as cluster:
        with Client(cluster.bootstrap, security=cluster.security) as client:
            token = client.admin().create_api_key("admin").token
        grpcurl = [job.downloads / "conda" / "bin" / "grpcurl", "-cacert", cluster.ca_file]
        grpcurl += ["-expand-headers", "-H", "authorization: Bearer ${TOKEN}"]
        for arguments, request, texts in STEPS:
            data = [] if request is None else ["-d", json.dumps(request)]
            done = subprocess.run(
                [*grpcurl, *data, cluster.addresses[1], *arguments.split()],
                env={"TOKEN": token},
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
                check=False,
            )
            is_right = all(each in done.stdout for each in texts) and '"error"' not in done.stdout
            status = PASSED if done.returncode == 0 and is_right else FAILED
            outcomes[arguments] = Outcome(status, done.stdout + done.stderr)
    return outcomes


SUITE = Suite(
    title="grpcurl",
    version=VERSION,
    protocol="gRPC",
    covers="No other project has tests of streamlog's own API, so this generic client stands in. Each"
    " test is a command of ours that lists, describes or calls the API through reflection.",
    install=install,
    run=run,
    quick=True,
)
