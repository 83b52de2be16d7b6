"""A command prints the one event of the client that explains why it waits."""

from streamlog.cli import remote
from streamlog.client.log import LOG


def test_a_wait_for_a_transaction_becomes_a_note(capsys, monkeypatch):
    monkeypatch.setattr(LOG, "handlers", [remote._CLIENT_EVENT_NOTE_HANDLER])
    LOG.warning("topic_awaited", extra={"topic": "t"})
    LOG.warning("reading_awaits_transaction", extra={"partitions": ["t/0", "t/2"]})
    assert capsys.readouterr().err == (
        "note: waiting for an open transaction in t/0, t/2; 'streamlog transaction list' shows it\n"
    )
