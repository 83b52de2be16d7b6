"""Small Avro schemas for the tests of the registry."""

import json

from streamlog.client import SchemaDefinition, SchemaReference


def record(*fields, name="Order", uses=()):
    """Return a record of fields such as "id:long", or "note:string=" with an empty default.

    `uses` has (type name, subject, version) for each reference.
    """
    described = []
    for each in fields:
        field, _, kind = each.partition(":")
        default = {"default": "" if kind == "string=" else 0} if kind.endswith("=") else {}
        described.append({"name": field, "type": kind.rstrip("="), **default})
    text = json.dumps({"type": "record", "name": name, "fields": described}, indent=1)
    return SchemaDefinition(text, references=tuple(SchemaReference(*each) for each in uses))


FIRST = record("id:long")
SECOND = record("id:long", "note:string=")
BREAKING = record("id:long", "amount:long")
MONEY = record("cents:long", name="Money")
PRICED = record("price:Money", uses=[("Money", "money", 1)])
