"""What `produce` says about the records that it stored before a failure."""

from types import SimpleNamespace
from typing import Any

import pytest

from streamlog.cli.output import OutputFormat
from streamlog.cli.progress import ProgressDisplay
from streamlog.cli.records.input_options import InputOptions
from streamlog.cli.records.report import ProduceReport
from streamlog.client import ClientError
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.records import producing


async def test_lines_without_a_record_are_not_counted_as_stored(monkeypatch):
    """The partition of line 5 fails. Of the lines after it, only line 7 has a record."""
    monkeypatch.setattr(producing, "gc", SimpleNamespace(freeze=int, set_threshold=max))
    splitter, parse = InputOptions(template="csv").build_splitter_and_parser(0, None, print)

    async def source():
        yield splitter.feed(b'a,b\n1,"x\ny"\n\n2,lost\n\n3,z\n')

    def send_nowait(value, _key, *, on_delivery, **_):
        on_delivery(None, ClientError("no leader") if b"lost" in value else None)

    async def flush():
        pass

    producer: Any = SimpleNamespace(flush=flush)
    writer: Any = SimpleNamespace(send_nowait=send_nowait)
    production = producing.ProduceRun(
        producer,
        writer,
        splitter,
        parse,
        ProgressDisplay(shown=False),
        separator=None,
        start=("line", 1),
        pacer=None,
        report=ProduceReport("t", OutputFormat.TABLE, each=False),
        note=print,
    )
    with pytest.raises(CommandFailed) as caught:
        await production.send_all(source())
    assert caught.value.message.endswith(
        "2 records are stored; resume with --from-line 5, which stores 1 of them again"
    )
