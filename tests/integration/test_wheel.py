"""What is installed: the client with little, the server with its extra, and of any user's folder
nothing but its data."""

from __future__ import annotations

import ast
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from email.parser import Parser
from pathlib import Path

import pytest

from streamlog.client import compiled
from streamlog.tools.local_cluster import free_ports
from tests.support.processes.node_processes import nodes

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
VERSIONS = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
PACKAGES = ("streamlog", "replication", "consumer_groups")
TAKEN = ("replication/__init__.py", "consumer_groups/__init__.py", "queue.py")
"""Modules of a user, with names that are a part's of streamlog or the standard library's."""
SERVER_MODULES = {
    "cramjam": "cramjam",
    "cryptography": "cryptography",
    "grpcio-health-checking": "grpc_health",
    "grpcio-reflection": "grpc_reflection",
    "obstore": "obstore",
    "prometheus-client": "prometheus_client",
    "pyjwt": "jwt",
    "pyyaml": "yaml",
    "rich": "rich",
    "typer": "typer",
    "uvloop": "uvloop",
    "wsproto": "wsproto",
}
"""What only nodes and the command line need: module by distribution."""
NO_INDEX = re.compile(
    r"No matching distribution|Could not find a version|NewConnectionError|Connection refused"
    r"|Name or service not known|Temporary failure in name resolution|ReadTimeout",
    re.IGNORECASE,
)


def distribution(requirement: str) -> str:
    """Name in a requirement."""
    found = re.match(r"[A-Za-z0-9._-]+", requirement)
    assert found is not None
    return found.group().lower()


def run(
    *command: str | Path, input_: str = "", folder: Path = Path("/"), **environment: str
) -> subprocess.CompletedProcess[str]:
    """In a directory and an environment that have nothing of the checkout."""
    return subprocess.run(
        [str(part) for part in command],
        cwd=folder,
        env={"PATH": "/usr/bin:/bin", "GRPC_VERBOSITY": "NONE", **environment},
        input=input_,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )


def build(kind: str, target: Path) -> Path:
    """As a release is built, with the backend that the development tools pin."""
    subprocess.run(
        [sys.executable, "-m", "build", f"--{kind}", "--no-isolation", "--outdir", target, ROOT],
        check=True,
        capture_output=True,
        timeout=300,
    )
    (built,) = target.iterdir()
    return built


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built once."""
    return build("wheel", tmp_path_factory.mktemp("wheel"))


def interpreter(version: str) -> str:
    """Of this machine, where pyenv may have some that are not on the path; skips without one."""
    name, pyenv = f"python{version}", Path(os.environ.get("PYENV_ROOT", "~/.pyenv")).expanduser()
    kept = map(str, pyenv.glob(f"versions/{version}.*/bin/{name}"))
    for found in (shutil.which(name), *kept):
        if (
            found
            and not subprocess.run([found, "-c", ""], capture_output=True, check=False).returncode
        ):
            return found
    pytest.skip(f"there is no {name}")


def installed(directory: Path, requirement: str, python: str = sys.executable) -> Path:
    """The interpreter of a new environment with the requirement; skips without an index."""
    subprocess.run([python, "-m", "venv", "--without-pip", directory], check=True)
    made = directory / "bin" / "python"
    done = subprocess.run(
        [
            *(sys.executable, "-m", "pip", "--python", made, "install", "--quiet"),
            *("--disable-pip-version-check", "--retries", "1", requirement),
        ],
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    if done.returncode and NO_INDEX.search(done.stderr):
        pytest.skip(f"no package index: {done.stderr.strip().splitlines()[-1]}")
    assert done.returncode == 0, done.stderr
    return made


@pytest.fixture(scope="module")
def client(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An application's environment: the wheel, and what it requires."""
    return installed(tmp_path_factory.mktemp("client"), str(wheel))


@pytest.fixture(scope="module")
def server(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A node's environment, in which a distribution of somebody else has modules of taken names."""
    python = installed(tmp_path_factory.mktemp("server"), f"{wheel}[server]")
    (packages,) = python.parents[1].glob("lib/python*/site-packages")
    users_modules(packages)
    return python


@pytest.fixture(scope="module")
def server_from_git(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A node's environment, installed from the address of a repository that has this checkout."""
    repository = tmp_path_factory.mktemp("git") / "streamlog.git"
    git = ("git", f"--git-dir={repository}", f"--work-tree={ROOT}")
    someone = ("-c", "user.name=someone", "-c", "user.email=someone@localhost")
    for command in (["init", "--quiet"], ["add", "."], [*someone, "commit", "--quiet", "-m", "."]):
        subprocess.run([*git, *command], cwd=ROOT, check=True, timeout=60)
    requirement = f"streamlog-platform[server] @ git+file://{repository}"
    return installed(tmp_path_factory.mktemp("server-from-git"), requirement)


def users_modules(folder: Path) -> None:
    """Modules of taken names, which have nothing that streamlog looks for in its own."""
    for name in TAKEN:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text('OWNER = "user"\n')


@contextmanager
def dev(command: Path, folder: Path, **environment: str) -> Iterator[str]:
    """`streamlog dev` in the folder, until Ctrl-C; the address of its node."""
    (port,) = free_ports(2)[:1]
    arguments = ("dev", "--nodes", "1", "--port", str(port), "--data-dir", "data")
    process = subprocess.Popen(
        [command, *arguments],
        cwd=folder,
        env={"PATH": "/usr/bin:/bin", **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert process.stdout is not None
    try:
        shown = []
        for line in process.stdout:
            shown.append(line)
            if "Ctrl-C" in line:
                break
        else:
            pytest.fail("".join(shown))
        yield f"127.0.0.1:{port}"
    finally:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)
    assert process.returncode == 0


def test_the_list_of_what_only_servers_need_is_that_of_the_project() -> None:
    """A new dependency of nodes must be looked for below."""
    extra = {distribution(each) for each in PROJECT["optional-dependencies"]["server"]}
    assert extra == set(SERVER_MODULES)
    assert not extra & {distribution(each) for each in PROJECT["dependencies"]}


def test_the_wheel_holds_the_packages_and_nothing_else(wheel: Path) -> None:
    """Every module of the packages, generated code and its types, and the marks of typed packages;
    no test, benchmark, simulator or example. All of it is in one package, and looks for nothing
    outside: other names are the users'."""
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
        sources = {name: archive.read(name) for name in names if name.endswith((".py", ".pyi"))}
    tracked = subprocess.run(
        ["git", "ls-files", *PACKAGES], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.split()
    assert {f"streamlog/{name.removeprefix('streamlog/')}" for name in tracked} <= names
    information = f"{wheel.name.split('-')[0]}-{PROJECT['version']}.dist-info"
    assert {name.partition("/")[0] for name in names} == {"streamlog", information}
    for name, source in sources.items():
        assert not imported(source) & {"replication", "consumer_groups"}, name
        assert name.endswith(".pyi") or not name.endswith("_pb2.py") or f"{name}i" in names
    assert "streamlog/v1/log_service_pb2.py" in names
    assert not [name for name in names if "__pycache__" in name or "/tests/" in name]


def imported(source: bytes) -> set[str]:
    """Top-level names of what a module imports."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and not node.level:
            found.add(str(node.module).partition(".")[0])
        elif isinstance(node, ast.Import):
            found |= {alias.name.partition(".")[0] for alias in node.names}
    return found


def test_the_sources_come_without_the_archives_of_tests(tmp_path: Path) -> None:
    """What older versions stored is of use to whoever works on the repository."""
    with tarfile.open(build("sdist", tmp_path)) as archive:
        names = archive.getnames()
    assert any(name.endswith("/tests/compatibility/make_archive.py") for name in names)
    assert not [name for name in names if name.endswith(".tar.xz")]


def test_the_metadata_asks_clients_for_little(wheel: Path) -> None:
    """Required is what the project says, the rest only with the extra."""
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (n for n in archive.namelist() if n.endswith(".dist-info/METADATA"))
        metadata = Parser().parsestr(archive.read(name).decode())
    required = metadata.get_all("Requires-Dist") or []
    without = {distribution(each) for each in required if "extra ==" not in each}
    assert without == {distribution(each) for each in PROJECT["dependencies"]}
    assert metadata["Requires-Python"] == PROJECT["requires-python"]
    assert metadata["Name"] == PROJECT["name"]


def test_the_client_needs_nothing_of_the_server(client: Path) -> None:
    """`import streamlog.client` works with what the wheel requires; nothing of a node is installed,
    loaded, or there to be loaded by accident."""
    code = f"""
import importlib.util, sys
import streamlog.client
from streamlog.client import Consumer, Producer
assert "site-packages" in streamlog.client.__file__, streamlog.client.__file__
for module in {sorted(SERVER_MODULES.values())}:
    assert module not in sys.modules, module
    assert importlib.util.find_spec(module) is None, module
loaded = {{tuple(name.split(".")[:2]) for name in sys.modules}}
for part in ("server", "broker", "cluster", "storage", "host", "cli", "gateway", "replication",
             "consumer_groups"):
    assert ("streamlog", part) not in loaded, part
"""
    done = run(client, "-c", code)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("arguments", [(), ("--help",), ("server", "--bootstrap")])
def test_the_command_without_the_extra_says_what_to_install(
    client: Path, arguments: tuple[str, ...]
) -> None:
    """One line and exit code 1, whatever is asked."""
    done = run(client.parent / "streamlog", *arguments)
    assert done.returncode == 1
    assert done.stdout == ""
    (line,) = done.stderr.splitlines()
    assert line.startswith("error: the command line needs ")
    assert line.endswith("pip install '.[all]'")


def test_the_pytest_plugin_with_the_client_and_with_the_server(wheel: Path, tmp_path: Path) -> None:
    """It leaves other tests alone, says what to install, and works once that is installed."""
    python = installed(tmp_path / "environment", str(wheel))
    installed(tmp_path / "environment", f"pytest=={pytest.__version__}")
    (tmp_path / "test_shop.py").write_text(
        "from streamlog.client import sync\n"
        "def test_not_rewritten(): assert 'pytest' not in type(sync.__loader__).__module__\n"
        "def test_cluster(streamlog_cluster): assert streamlog_cluster.kafka_bootstrap\n"
    )
    command = (python, "-m", "pytest", "-W", "error", "--basetemp=base", "test_shop.py")
    done = run(*command, folder=tmp_path)
    assert "1 passed, 1 error" in done.stdout, done.stdout + done.stderr
    assert "pip install '.[all]'" in done.stdout
    installed(tmp_path / "environment", f"{wheel}[server]")
    done = run(*command, folder=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_command_with_the_extra_works(server: Path) -> None:
    """Help of a node, the version, and a check of settings: the modules behind are there."""
    command = server.parent / "streamlog"
    done = run(command, "server", "--help")
    assert done.returncode == 0, done.stderr
    assert "--operations-bind" in done.stdout
    done = run(command, "--version")
    assert done.stdout.strip() == f"streamlog/{PROJECT['version']}"
    done = run(command, "config", "check", ROOT / "deploy" / "node.toml")
    assert done.returncode == 0, done.stderr


def test_every_module_finds_what_it_imports(server: Path) -> None:
    """Those of a node, too, which a program may run in itself; the user's modules stay his. Only
    those for analysts, imports, HTTP, tracing and schema formats need further extras."""
    code = """
import importlib, pkgutil
import consumer_groups, replication
import streamlog.node.node
for module in pkgutil.walk_packages(streamlog.__path__, "streamlog."):
    try:
        importlib.import_module(module.name)
    except ModuleNotFoundError as error:
        if module.name.startswith(tuple(f"streamlog.schemas.{name}" for name in ("avro.", "json_schema.", "protobuf.", "structure"))):
            assert error.name in ("fastavro", "jsonschema_rs", "re2"), error
            continue
        assert error.name in ("pyarrow", "duckdb", "pyspark", "confluent_kafka", "psycopg", "starlette", "jinja2", "uvicorn", "re2", "pytest", "opentelemetry", "google.pubsub_v1", "google.rpc"), error
        assert {"analytics", "arrow", "spark", "imports", "kafka_import", "outbox", "pubsub", "sqs", "registry", "rabbitmq", "rest", "console", "asgi_server", "plugin", "tracing"} & {*module.name.split(".")}, module.name
assert replication.OWNER == consumer_groups.OWNER == "user"
"""
    done = run(server, "-c", code)
    assert done.returncode == 0, done.stderr


PROGRAM = """
import asyncio, sys
from streamlog.client import Consumer, Producer

async def main(address: str) -> None:
    async with Producer(address) as producer:
        sent = await producer.send("rides", b"program")
    async with Consumer(address) as consumer:
        consumer.assign([("rides", sent.partition)], start="earliest")
        async for record in consumer:
            print(record.value.decode())
            if record.offset == sent.offset:
                break

asyncio.run(main(sys.argv[1]))
"""


def work(server: Path, folder: Path, program: str, **environment: str) -> None:
    """Run a cluster in the folder; produce and consume by the command line and by a program."""
    (folder / "program.py").write_text(program)
    command = server.parent / "streamlog"
    with dev(command, folder, **environment) as address:
        environment |= {"STREAMLOG_BOOTSTRAP": address}
        for line, input_, output in (
            ("topic create rides --partitions 1", "", "created rides: 1 partition, 1 replica\n"),
            ("produce rides", "typed\n", ""),
            ("consume rides --from start --exit", "", "typed\n"),
        ):
            done = run(command, *line.split(), input_=input_, folder=folder, **environment)
            assert (done.returncode, done.stdout) == (0, output), done.stderr
        done = run(server, "program.py", address, folder=folder, **environment)
        assert (done.returncode, done.stdout) == (0, "typed\nprogram\n"), done.stderr


@pytest.mark.exhaustive
def test_an_empty_folder_is_all_it_takes(server_from_git: Path, tmp_path: Path) -> None:
    """Whoever installs from the repository's address needs nothing of its files."""
    work(server_from_git, tmp_path, PROGRAM)


def test_modules_of_the_user_may_have_any_name(server: Path, tmp_path: Path) -> None:
    """They are neither taken for streamlog's own or the standard library's, nor hidden by them: in
    the working directory, on the path, and installed beside streamlog."""
    users_modules(tmp_path)
    program = f"""{PROGRAM}
import consumer_groups, queue, replication
assert {{consumer_groups.OWNER, queue.OWNER, replication.OWNER}} == {{"user"}}
"""
    work(server, tmp_path, program, PYTHONPATH=".")


@pytest.mark.exhaustive
@pytest.mark.parametrize("version", VERSIONS)
def test_a_client_of_the_wheel_talks_to_a_node_of_the_checkout(
    tmp_path: Path, version: str
) -> None:
    """It produces a record and consumes it, on every Python that the project names. pip makes the
    wheel of the source distribution, with the compiled codec where the checkout has it."""
    sources = build("sdist", tmp_path / "dist")
    client = installed(tmp_path / "client", str(sources), interpreter(version))
    if compiled.codec is not None:
        done = run(client, "-c", "from streamlog.client import compiled; print(compiled.why_not)")
        assert (done.returncode, done.stdout) == (0, "\n"), done.stderr
    with nodes(tmp_path, 1) as (node,):
        node.start()
        node.until_healthy()
        node.create_topic("rides", 2, 1)
        done = run(client, "-c", PROGRAM, node.address)
        assert (done.returncode, done.stdout) == (0, "program\n"), done.stderr
        assert node.stop() == 0
