"""Debian's PostgreSQL on loopback, in a directory of its own."""

import os
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import psycopg

from streamlog.tools.local_cluster import free_ports


def _has_other_users():
    """Return False in an isolated network, whose only user is root. PostgreSQL refuses root."""
    return Path("/proc/self/uid_map").read_text().split()[2:] != ["1"]


class Postgres:
    def __init__(self, directory, setting):
        self.setting = setting
        self.directory, (self.port,) = directory, free_ports(1)
        self.dsn = f"host=127.0.0.1 port={self.port} dbname=postgres passfile={directory}/passfile"
        self.user = "nobody" if os.getuid() == 0 else None
        self.password = uuid4().hex
        (directory / "password").write_text(self.password)
        (directory / "passfile").write_text(f"*:*:*:*:{self.password}")
        (directory / "passfile").chmod(0o600)
        self.prefix = []
        if self.user and not _has_other_users():
            self.prefix, self.user = ["unshare", f"--map-user={self.user}"], None
        if self.user:
            shutil.chown(directory, self.user)
        self.run(
            "initdb",
            "-N",
            "-Uowner",
            "-EUTF8",
            "--no-locale",
            "-Ascram-sha-256",
            "--pwfile=password",
        )

    def run(self, program, *arguments):
        found = max(Path("/usr/lib/postgresql").glob(f"*/bin/{program}"), default=None)
        assert found, "apt-get install postgresql"
        subprocess.run(
            [*self.prefix, found, "-Ddata", *arguments],
            user=self.user,
            cwd=self.directory,
            check=True,
        )

    def control(self, verb):
        """It stops as by a crash."""
        options = f"-h 127.0.0.1 -p {self.port} -k {self.directory} -c {self.setting}"
        self.run("pg_ctl", verb, "-mimmediate", "-llog", "-o", options)

    def connect(self):
        return psycopg.connect(self.dsn, user="owner", options="-c synchronous_commit=on")

    def sql(self, statement):
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None


@contextmanager
def running_postgres(setting):
    """Start a server with one NAME=VALUE setting, and stop it afterwards."""
    with tempfile.TemporaryDirectory() as directory:  # Only its owner can enter pytest's.
        server = Postgres(Path(directory), setting)
        server.control("start")
        try:
            yield server
        finally:
            server.control("stop")
