"""The JMS 1.1 conformance tests of the JORAM project, with Qpid JMS."""

import asyncio
import re
import subprocess
import zipfile

from benchmarks.peers.peer import install_jars
from tests.jms import brokers
from tests.jms.programs import JAVA_OPTIONS, build_java, compile_java
from tests.outside.suite import FAILED, NOT_RUN, PASSED, Original, Outcome, Suite

VERSION = "1.0"
OTHER_CODE = re.compile(r"\tat (?!org\.objectweb)")
"""This matches the lines of a stack trace that are not in the tests."""
WAIT_MS = 5_000
"""A test waits this long for a message, and also to see that none arrives."""


def install(job):
    asyncio.run(install_jars(job.folder / "pom.xml", str(job.downloads / "jars")))


def classes_in(job):
    with zipfile.ZipFile(job.downloads / "jars" / f"joram-jms-tests-{VERSION}.jar") as jar:
        paths = re.findall(r"/conform/([\w/]+Test)\.class", " ".join(jar.namelist()))
    return [each.replace("/", ".") for each in paths]


def run(job):
    jars, folder = job.downloads / "jars", job.scratch / "classes"
    compile_java(jars, folder, job.folder / "LocalAdmin.java")
    (folder / "provider.properties").write_text("jms.provider.admin.class=LocalAdmin\n")
    (folder / "test.properties").write_text(f"timeout={WAIT_MS}\n")

    def lines_of(url, *arguments):
        command = ["java", *JAVA_OPTIONS, "-cp", f"{jars}/*:.", f"-Durl={url}", "LocalAdmin"]
        return subprocess.check_output([*command, *arguments], cwd=folder, text=True).split("\n")

    tests = [each for each in lines_of("", "list", *classes_in(job)) if each]
    outcomes = {each: Outcome(NOT_RUN) for each in tests if job.is_wanted(each)}
    with brokers.either(job.scratch, is_artemis=job.original) as broker:
        for line in lines_of(broker.urls[0], "run", *filter(job.may_run, outcomes)):
            test, _, trace = line.partition(" ")
            if test in outcomes:
                text = "\n".join(each for each in trace.split("\f") if not OTHER_CODE.match(each))
                outcomes[test] = Outcome(FAILED if trace else PASSED, text)
    return outcomes


SUITE = Suite(
    title="JORAM's JMS tests",
    version=VERSION,
    protocol="JMS",
    covers="All its conformance tests count. They run with Qpid JMS 1.13.",
    install=install,
    run=run,
    original=Original(brokers.ARTEMIS_NAME, build_java),
)
