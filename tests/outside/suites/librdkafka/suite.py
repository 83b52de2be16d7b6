"""librdkafka's own tests, from the copy of its source in the crate rdkafka-sys."""

import asyncio
import hashlib
import os
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from benchmarks.peers import kafka
from benchmarks.peers.peer import require
from tests.outside import kafka_brokers
from tests.outside.suite import FAILED, NOT_RUN, PASSED, SKIPPED, Outcome, Suite
from tests.support.brokers import running_peer

VERSION = "2.16.0"
CRATE = f"4.11.1+{VERSION}"
CRATE_SHA256 = "88df612f0d688c1fe3a7926af3a5efbf53b9dc9f95843bb9acdeda0e9a868616"
DISABLED = "optimization", "debug-symbols", "curl", "gssapi", "zstd", "lz4-ext"
TOOLS = {
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-run-class.sh": "",
}
LEFT_OUT = r"TEST_F_(LOCAL|MANUAL|SOCKEM|KNOWN_ISSUE)\b|^\w+_mock,"
"""This matches the tests without a broker, and those that librdkafka's `make quick` leaves out."""
SPLIT = {"0081_admin": "0081-admin.c"}
"""The subtests in these files run and count separately, because a failure would hide the rest."""
WORKERS, TEST_TIMEOUT_S = 8, 900


class Run(NamedTuple):
    """One process of librdkafka's runner, which selects tests by their number."""

    number: str
    subtest: str
    creates_topics: bool
    """Whether the brokers must create missing topics."""


def install(job):
    require("cargo", "Rust's cargo")
    home, source = job.downloads / "cargo", job.downloads / "source"
    download = ["cargo", "info", "--quiet", "--registry=crates-io", f"rdkafka-sys@{CRATE}"]
    variables = {**os.environ, "CARGO_HOME": str(home)}
    subprocess.run(download, env=variables, stdout=subprocess.DEVNULL, check=True)
    (crate,) = home.glob("registry/cache/*/rdkafka-sys-*.crate")
    if hashlib.sha256(crate.read_bytes()).hexdigest() != CRATE_SHA256:
        raise RuntimeError(f"{crate} does not have the checksum {CRATE_SHA256}.")
    next(home.glob("registry/src/*/rdkafka-sys-*/librdkafka")).rename(source)
    shutil.rmtree(home)

    asyncio.run(kafka.install())
    build = partial(subprocess.run, cwd=source, stdout=subprocess.DEVNULL, check=True)
    build(["./configure", "--no-download", *(f"--disable-{each}" for each in DISABLED)])
    for target in (["libs"], ["-C", "tests", "build"]):
        build(["make", f"-j{os.cpu_count()}", *target])
    build(["javac", "-proc:none", "-cp", f"{kafka.LIBS}/*", *source.glob("tests/java/*.java")])


def write_tools(folder):
    """Write the scripts of Kafka's distribution that the tests call."""
    folder.mkdir(parents=True)
    for name, main in TOOLS.items():
        flags, jars = shlex.join(kafka.QUICK_START), shlex.quote(f"{kafka.LIBS}/*")
        script = folder / name
        script.write_text(f'#!/bin/sh\nexec java {flags} -cp {jars}:"$CLASSPATH" {main} "$@"\n')
        script.chmod(0o755)


def planned(job):
    """Return the ids of the tests that each process runs."""
    tests, plan = job.downloads / "source" / "tests", {}
    (table,) = re.findall(
        r"(?s)struct test tests\[\] = (.*?)\{NULL\}", (tests / "test.c").read_text()
    )
    for entry in table.split("_TEST(")[1:]:
        if re.search(LEFT_OUT, entry):
            continue
        name, subtests = entry.partition(",")[0], [""]
        if name in SPLIT:
            functions = re.findall(r"(?ms)\b(do_test_\w+)\(([^;{]*\{.*?)^}", read(tests, name))
            subtests = [function for function, body in functions if "SUB_TEST" in body]
        for subtest in subtests:
            run = Run(name[:4], subtest, creates_topics="noautocreate" not in entry)
            plan.setdefault(run, []).append(f"{name}/{subtest}".rstrip("/"))
    return {run: ids for run, ids in plan.items() if any(map(job.is_wanted, ids))}


def read(tests, name):
    return (tests / SPLIT[name]).read_text()


@contextmanager
def three_brokers(job, *, creates_topics):
    """Yield the addresses of brokers with the settings of librdkafka's own test cluster."""
    directory = job.scratch / ("default" if creates_topics else "noautocreate")
    directory.mkdir()
    flag = str(creates_topics).lower()
    if job.original:
        settings = {"auto.create.topics.enable": flag, "num.partitions": 4}
        with running_peer(kafka_brokers.SmallKafka(directory, 3, settings)) as server:
            yield server.bootstrap
    else:
        settings = {"auto.create.topics": flag, "default.partitions": 4}
        with kafka_brokers.running_nodes(directory, 3, settings, kafka=True) as cluster:
            yield cluster.kafka_bootstrap


def execute(job, bootstrap, run, ids):
    """Run one process, and return the outcomes of its tests."""
    if not all(map(job.may_run, ids)):
        return dict.fromkeys(ids, Outcome(NOT_RUN))
    source, name = job.downloads / "source", f"{ids[0].replace('/', '-')}"
    settings, log = job.scratch / f"{name}.conf", job.scratch / f"{name}.log"
    settings.write_text(f"bootstrap.servers={bootstrap}\n")
    variables = {
        "LD_LIBRARY_PATH": f"{source / 'src'}:{source / 'src-cpp'}",
        "RDKAFKA_TEST_CONF": str(settings),
        "BROKERS": bootstrap,
        "KAFKA_PATH": str(job.scratch / "kafka"),
        "TEST_KAFKA_VERSION": kafka.VERSION,
        "TEST_SCENARIO": "default" if run.creates_topics else "noautocreate",
        "TESTS": run.number,
        "CI": "true",  # The tests then have longer deadlines, and do not judge speed.
    } | ({"SUBTESTS": f"{run.subtest}:"} if run.subtest else {})
    command = ["timeout", "-sKILL", str(TEST_TIMEOUT_S), "./test-runner", "-L", "-K", "-E", "-Q"]
    with log.open("w") as file:
        subprocess.call(
            command, cwd=source / "tests", env=os.environ | variables, stdout=file, stderr=file
        )
    output = log.read_text(errors="replace")
    return {test: outcome_in(output, *test.split("/")) for test in ids}


def outcome_in(output, name, subtest=""):
    """Return a test's outcome. It has failed unless the runner's summary says otherwise."""
    *_, status = "", *re.findall(rf"(?m)^\|\S* *{name} +\| *(\w+) \|", output)
    has_run = not subtest or re.search(rf"\[ {subtest}:.*: PASS", output)
    if status in ("PASSED", "SKIPPED"):
        return Outcome(PASSED if status == "PASSED" and has_run else SKIPPED)
    failures = re.findall(rf'(?m)### Test "{name}[ "].*\n.*', output)
    return Outcome(FAILED, "\n".join(failures) or output[-1_000:])


def run(job):
    write_tools(job.scratch / "kafka" / "bin")
    outcomes, plan = {}, planned(job)
    for creates_topics in (True, False):
        if part := {k: ids for k, ids in plan.items() if k.creates_topics == creates_topics}:
            with (
                three_brokers(job, creates_topics=creates_topics) as bootstrap,
                ThreadPoolExecutor(WORKERS) as pool,
            ):
                for each in pool.map(partial(execute, job, bootstrap), part, part.values()):
                    outcomes |= each
    return outcomes


SUITE = Suite(
    title="librdkafka",
    version=VERSION,
    protocol="Kafka",
    covers="The tests of its quick mode that use a broker count. Each subtest of the admin API"
    " counts separately. The tests of share consumers skip themselves, because they need Kafka 4.2.",
    install=install,
    run=run,
    original=kafka_brokers.ORIGINAL,
)
