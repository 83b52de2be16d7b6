"""Runs commands as the image's containers would, in Linux namespaces and without a container engine.

A container has its own address, the image's variables and paths, and a read-only root. This
checkout's virtual environment takes the place of /opt/streamlog. The network has no connection to
the machine's, so containers can bind any address and port.
"""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.support.conda import program
from tests.support.processes.containerfile import read_stages
from tests.support.processes.node_processes import WAIT_SECONDS

ROOT = Path(__file__).parents[3]
IMAGE = read_stages(ROOT / "deploy/image/Containerfile")[-1]
SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/ssl")


def output_of(command, text="") -> str:
    """Run a command that must succeed, with `text` as its input."""
    done = attempt(command, text)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def attempt(command, text="") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
    )


def _kill_with_children(process) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)


class Network(ExitStack):
    """A private network. Closing it ends every process in it.

    `outside` is the prefix of commands that run in its router, where no container's name resolves.
    With `ipv6`, hosts have only IPv6 addresses.
    """

    def __init__(self, folder: Path, *, ipv6=False) -> None:
        super().__init__()
        if not shutil.which("ip") or attempt(["unshare", "--net", "--mount", "true"]).returncode:
            pytest.skip("This test needs iproute2, and root's permission to create namespaces.")
        self.folder, self.hosts_file = folder, folder / "hosts"
        self.name({})
        self._last_address = 1
        self._prefix, self._mask = ("2001:db8::", "64 nodad") if ipv6 else ("192.0.2.", "24")
        _, self.outside = self._namespace()
        bridge = (
            f"link add name hub up type bridge\naddress add {self._prefix}1/{self._mask} dev hub"
        )
        output_of([*self.outside, "ip", "-batch", "-"], bridge)

    def spawn(self, command, **options):
        process = self.enter_context(subprocess.Popen(command, process_group=0, **options))
        self.callback(_kill_with_children, process)
        return process

    def _namespace(self):
        command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]
        holder = self.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert holder.stdout.readline() == b"up\n"
        return holder.pid, ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]

    def add_host(self):
        """Return a new address, and the prefix of commands that run at that address."""
        self._last_address += 1
        address, cable = f"{self._prefix}{self._last_address}", f"cable{self._last_address}"
        pid, inside = self._namespace()
        plug = f"link add name {cable} up master hub type veth peer name eth0 netns {pid}"
        output_of([*self.outside, "ip", "-batch", "-"], plug)
        assign = f"address add {address}/{self._mask} dev eth0\nlink set eth0 up"
        output_of([*inside, "ip", "-batch", "-"], assign)
        return address, inside

    def name(self, addresses) -> None:
        """Set the names that containers can resolve."""
        lines = [f"{at} {name}\n" for name, at in ({"localhost": "127.0.0.1"} | addresses).items()]
        self.hosts_file.touch(0o644)
        # The file is overwritten in one write, so that no reader finds it empty.
        with self.hosts_file.open("r+") as file:
            file.write("".join(lines).ljust(4_000, "\n"))

    def publish(self, port, target: str) -> None:
        """Forward a port on the router's loopback address to a container's address and port."""
        listen = f"TCP4-LISTEN:{port},bind=127.0.0.1,fork"
        self.spawn([*self.outside, program("socat=1.8.1.3", "socat"), listen, f"TCP4:{target}"])


class Container:
    """The files, variables and user of a container. Each mount is (source, target, read_only).

    `groups` has the primary group and a supplementary one. By default, both have the user's id.
    """

    def __init__(self, network: Network, inside, user, environment, mounts, groups=None) -> None:
        self._network = network
        shared = (*SYSTEM, sys.base_prefix, sys.prefix, ROOT)
        image = [
            *((path, path) for path in shared if Path(path).exists()),
            *((path, f"/opt/streamlog/{path.name}") for path in Path(sys.prefix).iterdir()),
            (ROOT / "deploy/image/ready.py", "/opt/streamlog/ready.py"),
            (ROOT / "deploy/node.toml", "/etc/streamlog/node.toml"),
            *([] if inside == network.outside else [(network.hosts_file, "/etc/hosts")]),
        ]
        words = [program("bubblewrap=0.11.1", "bwrap"), "--unshare-pid", "--as-pid-1"]
        words += ["--clearenv", "--proc", "/proc", "--dev", "/dev", "--chdir", "/"]
        for source, target, read_only in [*mounts, *((*each, True) for each in image)]:
            words += ["--dir", Path(target).parent]
            words += ["--ro-bind" if read_only else "--bind", source, target]
        for variable in (IMAGE.environment() | environment).items():
            words += ["--setenv", *variable]
        primary, other = groups or (user, user)
        words += ["--remount-ro", "/", "setpriv", f"--reuid={user}", f"--regid={primary}"]
        self.sandbox = [*words, f"--groups={other}", "--inh-caps=-all"]
        self.prefix = [*inside, *self.sandbox]

    def run(self, *command, text="") -> str:
        return output_of([*self.prefix, *command], text)

    def start(self, name: str, command) -> None:
        self.log = self._network.folder / f"{name}.log"
        with self.log.open("a") as log:
            self.process = self._network.spawn([*self.prefix, *command], stdout=log, stderr=log)

    def stop(self) -> int:
        """Send SIGTERM to the container's first process, and return its exit code."""
        if self.process.poll() is None:
            pid = self.process.pid
            for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                with suppress(ProcessLookupError):
                    os.kill(int(child), signal.SIGTERM)
        return int(self.process.wait(WAIT_SECONDS))
