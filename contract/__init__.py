"""Generates and checks the public contract, on which clients in other languages depend.

`proto/` and `docs/reference/protocol.md` are the contract. Here: `vectors` makes `proto/testdata` from the
product's own code; `reference` makes `docs/reference/grpc-api.md` from the comments in `proto/streamlog/v1`;
`toolchains` knows the languages and what each needs; `clients` builds and runs the programs in
`examples/clients`. The matrix of languages itself is a test, `tests/clients`.
"""
