"""This package fuzzes the decoders from seeds, with one module per target. See README.md."""
