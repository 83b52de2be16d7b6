"""What `produce` makes of an input, without a cluster."""

import json
from dataclasses import dataclass, field

from streamlog.cli.records.input_options import InputOptions
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord


@dataclass
class Loaded:
    """The records up to the first error, and what the user was told."""

    records: list[ParsedRecord] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def values(self) -> list[object]:
        return [json.loads(record.value or b"null") for record in self.records]


def load(content, form, *, block_bytes=1 << 18, **options):
    """Read the content in blocks, as `produce -f FORM` with these options does."""
    data = content.encode() if isinstance(content, str) else content
    blocks = [data[at : at + block_bytes] for at in range(0, len(data), block_bytes)]
    loaded, number = Loaded(), 1
    try:
        splitter, parse = InputOptions(template=form, **options).build_splitter_and_parser(
            0, None, loaded.notes.append
        )
        for block in [*blocks, b""]:
            for item in splitter.feed(block):
                if item.strip() and (record := parse(item)):
                    loaded.records.append(record)
                number += 1
            if splitter.error:
                loaded.error = f"{splitter.place(number)}: {splitter.error}"
                break
    except LineUnreadable as error:
        loaded.error = f"{splitter.place(number)}: {error}"
    except CommandFailed as failure:
        loaded.error = failure.message
    return loaded
