"""Positions in files: what `describe` writes, what people write, and what is neither."""

from __future__ import annotations

import io
import json
import sys
from pathlib import Path

import pytest

from streamlog.cli.groups import offsets_file
from streamlog.cli.groups.offsets_file import parse_offsets, read_offsets
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

WANTED = {("orders", 0): 17, ("pay.ments", 3): 0}


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(
            {
                "group": "g",
                "partitions": [
                    {"topic": "orders", "partition": 0, "offset": 17, "lag_records": 3},
                    {"topic": "orders", "partition": 1, "offset": None},
                    {"topic": "pay.ments", "partition": 3, "offset": 0, "metadata": "x"},
                ],
            }
        ),
        (
            '[{"topic":"orders","partition":"0","offset":"17"},'
            '{"topic":"pay.ments","partition":3,"offset":0}]'
        ),
        "orders,0,17\npay.ments,3,0\n",
        "topic,partition,offset\norders,0,17\n\norders,1,\npay.ments,3,0\n",
        (
            "# by hand\n lag_records, offset ,Topic,partition\r\n3,17,orders,0\r\n-,-,orders,1\r\n"
            "1,0,pay.ments,3\r\n"
        ),
        '"orders","0","17"\n"pay.ments","3","0"',
    ],
    ids=["described", "list", "lines", "header", "other columns", "quoted"],
)
def test_forms(text: str) -> None:
    """All of these say the same."""
    assert parse_offsets(text, "f") == WANTED
    assert parse_offsets(f"\n{text}", "f") == WANTED


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("", "f: it is empty"),
        (" \n\t\n", "f: it is empty"),
        ("[]", "f: it contains no offsets"),
        ("topic,partition,offset\n", "f: it contains no offsets"),
        ("# nothing\n", "f: it contains no offsets"),
        ('{"partitions": []}', "f: it contains no offsets"),
        ("orders,0,", "f: it contains no offsets"),
        ("{", "f: invalid JSON"),
        ("[" * 100_000, "f: invalid JSON"),
        ('{"group": "g"}', "neither a list of offsets nor an object with 'partitions'"),
        ("[3]", "f entry 1: not an object"),
        ('[{"topic": "t", "partition": 0, "offset": [5]}]', "f entry 1: the offset is [5]"),
        ('[{"topic": "t", "partition": true, "offset": 1}]', "f entry 1: the partition is True"),
        ('[{"topic": "t", "partition": 0.0, "offset": 1}]', "f entry 1: the partition is 0.0"),
        ('[{"topic": 3, "partition": 0, "offset": 1}]', "f entry 1: the topic is 3"),
        ('[{"partition": 0, "offset": 1}]', "f entry 1: the topic is None"),
        ("orders,0", "f line 1: expected topic,partition,offset"),
        ("orders,0,17\norders,one,2", "f line 2: the partition is 'one'"),
        ("orders,0,-1", "f line 1: the offset is '-1', which is not a whole number from 0 to"),
        ("orders,0,9223372036854775808", "f line 1: the offset is '9223372036854775808'"),
        ("orders,0,1\norders,0,2", "f line 2: orders/0 appears twice"),
        ("garbage", "f line 1: expected topic,partition,offset"),
        ("\0\0\0", "f line 1: expected topic"),
    ],
)
def test_what_is_no_file_of_positions(text: str, what: str) -> None:
    """Is refused as a wrong command line, with the place."""
    with pytest.raises(CommandFailed) as caught:
        parse_offsets(text, "f")
    assert what in caught.value.message
    assert caught.value.exit_code == EXIT_USAGE


def test_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """From a path, with a byte order mark too, and from standard input; what can not be read, is too
    large or is no text is refused by its name."""
    path = tmp_path / "offsets.csv"
    path.write_bytes(b"\xef\xbb\xbforders,0,17\npay.ments,3,0\n")
    assert read_offsets(str(path)) == WANTED
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(path.read_bytes())))
    assert read_offsets("-") == WANTED
    for bad, what in (
        (tmp_path / "none", "No such file"),
        (tmp_path, "Is a directory"),
    ):
        with pytest.raises(CommandFailed, match=what):
            read_offsets(str(bad))
    path.write_bytes(b"orders,0,\xff")
    with pytest.raises(CommandFailed, match=r"not text in UTF-8 \(line 1\)"):
        read_offsets(str(path))
    path.write_bytes("orders,0,7\r\n\r\n".encode("utf-16"))
    assert read_offsets(str(path)) == {("orders", 0): 7}
    monkeypatch.setattr(offsets_file, "FILE_BYTES_MAX", 5)
    with pytest.raises(CommandFailed, match="larger than 5 bytes"):
        read_offsets(str(path))
