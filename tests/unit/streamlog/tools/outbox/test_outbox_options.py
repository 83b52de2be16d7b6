"""What `streamlog outbox` does without a database; the rest is in tests/queues."""

import pytest

from streamlog.model.command_failure import CommandFailed
from streamlog.tools.outbox.batches import encode_row
from streamlog.tools.outbox.table import OutboxRow, connection_options, quote_table_name
from streamlog.v1.record_pb2 import Record, RecordSet


@pytest.mark.parametrize(
    ("dsn", "advice"),
    [
        ("postgresql://me:hunter2@db/shop", "passfile"),
        ("postgresql://me:hunter2/x@db/shop", "passfile"),
        ("postgresql://db/shop?p%61ssword=hunter2", "passfile"),
        ("host=db password = hunter2", "passfile"),
        ("host=db;Password=hunter2", "passfile"),
        ("host=db sslpassword=hunter2", "passfile"),
        ("postgresql+psycopg://me:hunter2@db/shop", "neither"),
        ("host=db hunter2", "neither"),
    ],
)
def test_a_password_is_refused_and_not_repeated(dsn, advice):
    with pytest.raises(CommandFailed, match=advice) as caught:
        connection_options(dsn)
    assert "hunter2" not in caught.value.message


def test_the_dsn_overrides_defaults():
    found = connection_options("postgresql://me@db:5433/shop?passfile=password&connect_timeout=3")
    assert (found["passfile"], found["connect_timeout"]) == ("password", "3")


def test_names_are_quoted():
    assert quote_table_name('Shop.my "box"') == '"Shop"."my ""box"""'


@pytest.mark.parametrize("name", ["", "a.", "a.b.c", "x" * 64, "\udcff"])
def test_what_is_no_name_is_refused(name):
    with pytest.raises(CommandFailed, match="--table"):
        quote_table_name(name)


def test_null_is_not_empty():
    row = OutboxRow(7, "t", "", None, [["a", None]], 0, None)
    (record,) = RecordSet.FromString(encode_row(row, 0, "ab")).records
    assert record == Record(
        key=b"", headers=[{"name": "a"}, {"name": "outbox.id", "value": b"ab:7"}]
    )
