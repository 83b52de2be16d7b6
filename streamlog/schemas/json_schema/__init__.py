"""Implements JSON Schema, for drafts 4, 6, 7, 2019-09 and 2020-12.

- `schema` is the entry point.
- `documents` checks a schema against its metaschema with jsonschema-rs, and resolves references.
- `nodes` links the subschemas into a graph that has the same form for all drafts.
- `patterns` matches regular expressions in linear time, with RE2.
- `validation` checks a value against the graph.
- `inclusion` decides whether one graph accepts all values of another. `keywords` compares the
  simple keywords for it, and `wording` writes its messages.

Payloads are not validated by a library, because none of them can be stopped at a budget, and a
short schema with references can take exponential time. The tests compare the results with those of
the `jsonschema` package.
"""
