"""The native tools report what an SQS dead-letter queue holds, and guard against duplicates."""

import json

import pytest

from streamlog.client import ClientError
from streamlog.model.command_failure import CommandFailed
from tests.integration import test_sqs
from tests.integration.test_doctor import typed
from tests.integration.test_sqs import fail, finished
from tests.support.doctor_commands import proves
from tests.support.processes.node_processes import until

gateways, sqs, native, make = test_sqs.gateways, test_sqs.sqs, test_sqs.native, test_sqs.make


@pytest.fixture
def run(bootstrap, tmp_path):
    return lambda line: typed(line, STREAMLOG_BOOTSTRAP=bootstrap, XDG_CONFIG_HOME=str(tmp_path))


@pytest.fixture
def queues(make):
    """Two queues that share a dead-letter queue, and have lost one message each to it."""
    dead = make()
    sources = [make(dead_letters=dead) for _ in range(2)]
    for each in sources:
        each.send("spoiled")
        fail(each, 1)
    until(lambda: dead.counts()[0] == 2, "both are dead")
    yield dead, *sources
    for each in (*sources, dead):
        each.delete_queue()


@proves("dead_letters", "queue receive")
def test_the_doctor_and_describe_follow_a_move_task(queues, sqs, run):
    dead, one, two = queues

    def findings():
        found = json.loads(run("streamlog doctor -o json").stdout)
        return [each for each in found if each["check"] == "dead_letters"]

    def waiting():
        told = json.loads(run(f"streamlog queue describe {one.stored} -o json").stdout)
        return told["dead_letters_waiting"]

    (finding,) = findings()
    assert all(each in finding["problem"] for each in (dead.stored, one.stored, two.stored))
    assert "2 messages" in finding["problem"]
    assert "StartMessageMoveTask" in finding["remedy"]
    assert run(finding["command"]).stdout.count("spoiled") == 2
    assert waiting() == 2
    assert dead.arn in run(f"streamlog queue describe {one.stored}").stdout
    sqs[0].start_message_move_task(SourceArn=dead.arn)
    assert finished(sqs, dead)["Status"] == "COMPLETED"
    assert (findings(), waiting()) == ([], 0)


def test_a_native_redrive_must_be_allowed_to_make_duplicates(queues, run, native):
    dead, one, two = queues
    command, admin = f"streamlog queue dlq redrive {one.stored} --yes", native.admin()
    with pytest.raises(ClientError, match=r"twice.*StartMessageMoveTask.*allow_duplicates"):
        admin.redrive_dead_letters(two.stored)
    with pytest.raises(CommandFailed, match=r"twice.*--allow-duplicates"):
        run(command)
    assert admin.redrive_dead_letters(two.stored, validate_only=True) == 1
    assert "twice" in run(f"{command} --allow-duplicates").stderr
    assert admin.redrive_dead_letters(two.stored, allow_duplicates=True) == 1
    assert (len(one.take()), len(two.take()), dead.counts()[0]) == (1, 1, 2)


def test_list_and_purge_say_what_the_dead_letter_queue_holds(queues, run):
    dead, one, _ = queues
    dead.purge_queue()
    for words in (f"list {one.stored}", f"purge {one.stored} --yes"):
        note = run(f"streamlog queue dlq {words}").stderr
        assert f"{dead.stored}, which holds 0 messages" in note
