"""Every command that the doctor can print is run by a test that asserts its effect."""

import pytest

from tests.support.doctor_commands import printable_commands, proved_commands, proves


@pytest.mark.long
def test_every_command_of_every_check_is_run_by_a_test():
    """To fix a failure, run the command in a test, and mark that test with `@proves`."""
    assert sorted(printable_commands() - proved_commands()) == []


def test_commands_are_found_in_calls_sentences_constants_and_other_modules():
    assert printable_commands() >= {
        ("queue_paused", "queue alter"),
        ("node_down", "node replace"),
        ("disk_low", "topic trim"),
        ("cluster_open", "certs init"),
    }


def test_a_claim_fails_unless_the_test_runs_the_command_that_the_doctor_gave(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders", settings={"paused": "true"}))

    def run_another_command():
        world.finds("queue_paused")
        world.type("streamlog queue alter work --set lease.ms=1s")

    with pytest.raises(AssertionError, match="never ran: streamlog queue alter work --unset"):
        proves("queue_paused", "queue alter")(run_another_command)()
