"""`streamlog schedule list` shows a held message and its reason, at a real node with logins."""

import asyncio
import json

from typer.testing import CliRunner

from streamlog.cli.main import build
from streamlog.client import Security
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import until
from tests.support.simulated.closed_world import acl

REASON = "the owner User:ann may not WRITE topic 't'"


def test_a_held_message_is_listed_with_its_owner_and_reason(tmp_path):
    cluster = LocalCluster(tmp_path, 1, secure=True)

    def client(**login):
        security = Security(ca_file=cluster.ca_file, **login)
        return Client(cluster.bootstrap, security=security, policy=PATIENT)

    def listed(*options):
        login = ["--ca-file", cluster.ca_file, "--user", "admin"]
        login += ["--password-file", cluster.password_file, "-b", cluster.bootstrap]
        words = ["schedule", "list", "t", *options, *map(str, login)]
        return CliRunner().invoke(build(["schedule"]), words, catch_exceptions=False)

    try:
        asyncio.run(cluster.start())
        with client(user="admin", password_file=cluster.password_file) as root:
            admin, grant = root.admin(), acl("ann", "WRITE topic t")
            admin.create_topic("t", partitions=1)
            admin.create_user("ann", "a-long-password")
            admin.alter_access(put=[grant])
            with client(user="ann", password="a-long-password") as ann:
                ann.schedule("t", b"v", delay=86_400, message_id="m")
            admin.alter_access(remove=[grant])
            assert root.reschedule("t", "m", delay=0)
            until(lambda: root.list_scheduled("t").messages[0].held_reason, "it is held")
            table = listed()
            assert table.stdout.splitlines()[1].split()[-4:] == ["held", "ann", "-", "v"]
            assert REASON in table.stderr
            (message,) = json.loads(listed("-o", "json").stdout)["messages"]
            assert (message["owner"], message["held_reason"]) == ("ann", REASON)
    finally:
        cluster.kill_all()
