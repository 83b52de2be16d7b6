"""Files of keys, as editors and spreadsheets save them."""

import gzip

import pytest

from streamlog.cli.topics.erase_keys import (
    KeyEncoding,
    KeyOrigin,
    guess_intended_keys,
    key_origins_text,
    read_keys,
)
from streamlog.model.command_failure import CommandFailed


def read(tmp_path, content, encoding=KeyEncoding.TEXT):
    (path := tmp_path / "keys").write_bytes(content)
    return {key: place.number for key, place in read_keys((), str(path), encoding).items()}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_encodings_and_line_ends_give_the_same_keys(tmp_path, encoding, end):
    content = end.join(["ada", " ", "müller", "ada", '"b" ', "", ""]).encode(encoding)
    assert read(tmp_path, content) == {b"ada": 1, "müller".encode(): 3, b'"b" ': 5}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"PK\x03\x04\x14\0secret", "is a workbook"),
        (b"\xd0\xcf\x11\xe0secret", "is a workbook"),
        (b"<?xml version='1.0'?>\n<secret/>", "is a workbook"),
        (gzip.compress(b"secret", mtime=0), "an archive"),
        (b"{\\rtf1 secret}", "rich text"),
        (b"ada\nsecret\0other\0", "control character in line 2"),
        ("ada\nsecret müller".encode("cp1252"), r"not text in UTF-8 \(line 2\)"),
    ],
    ids=["xlsx", "xls", "xml", "gzip", "rtf", "NUL", "Windows-1252"],
)
def test_what_is_no_list_of_keys_is_refused(tmp_path, content, message):
    with pytest.raises(CommandFailed, match=message) as refusal:
        read(tmp_path, content)
    assert "secret" not in str(refusal.value)


def test_quotes_and_spaces_around_encoded_keys_are_ignored(tmp_path):
    assert read(tmp_path, b'"YQ==" \n', KeyEncoding.BASE64) == {b"a": 1}


@pytest.mark.parametrize(
    "written", ['"k 1"', "'k 1", "k 1\xa0", "\u200bk 1", "k 1;", "k 1\tAda", '"k 1","A, B"']
)
def test_the_intended_key_is_among_the_guesses(written):
    assert b"k 1" in guess_intended_keys(written.encode())
    assert guess_intended_keys(b"k 1") == guess_intended_keys(b"\xff") == set()


def test_every_place_is_listed():
    lines = [KeyOrigin(True, number) for number in (*range(1, 901), 902, 904, 905)]
    assert key_origins_text([*lines, KeyOrigin(False, 2)]) == (
        "--key option 2, and lines 1-900, 902, 904-905 of --keys-from"
    )
