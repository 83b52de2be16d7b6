"""The schema registry's integration tests of Confluent's Python client.

The client's source packages on PyPI have no tests, so the tests and the client come from Debian.
"""

import os
import subprocess

from tests.outside.python_suites import install_requirements, run_pytest
from tests.outside.suite import Suite
from tests.support.brokers import running_streamlog, unpack_debian_packages
from tests.support.processes.gateway_process import gateway_process

VERSION = "1.7.0"
ARCHIVE = f"python-confluent-kafka_{VERSION}.orig.tar.xz"
URL = f"http://deb.debian.org/debian/pool/main/p/python-confluent-kafka/{ARCHIVE}"
SHA256 = "fdb50f6dd653657c80b3d555e6c3f531875b87f92143f7043b577f067f02ff56"


def install(job):
    install_requirements(job)
    client = f"python3-confluent-kafka={VERSION}-4"
    unpack_debian_packages(job.downloads / "client", client, "librdkafka1")
    archive, source = job.downloads / ARCHIVE, job.downloads / "source"
    download = ["/usr/lib/apt/apt-helper", "-qq", "download-file", URL, archive, f"SHA256:{SHA256}"]
    subprocess.run(download, check=True)
    source.mkdir()
    unpack = ["tar", "--no-same-owner", "--strip-components=1", "-C", source, "-xf", archive]
    subprocess.run([*unpack, "--wildcards", "*/tests"], check=True)


def run(job):
    libraries = job.downloads / "client" / "usr" / "lib"
    with running_streamlog(job.scratch, kafka=True) as cluster:
        serve = "schema", "serve", "-b", cluster.bootstrap, "--bind", "127.0.0.1:0"
        with gateway_process(serve, r"http://\S+") as (_, url, _):
            return run_pytest(
                job,
                *("tests/integration/schema_registry", "-c", os.devnull, "--rootdir=."),
                *("-o", f"pythonpath={libraries / 'python3' / 'dist-packages'}"),
                *("-p", "without_trivup", "--disable-warnings", "--timeout=120"),
                environment={
                    "BROKERS": cluster.kafka_bootstrap,
                    "SR_URL": url,
                    "LD_LIBRARY_PATH": str(next(libraries.glob("*-linux-gnu"))),
                },
            )


SUITE = Suite(
    title="confluent-kafka (schema registry)",
    version=VERSION,
    protocol="Schema registry",
    covers="All of its integration tests of the registry's client and of the Avro, Protobuf and JSON"
    " serializers count.",
    install=install,
    run=run,
)
