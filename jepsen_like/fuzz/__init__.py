"""Seeded fuzzing of the decoders: a module for each target. README.md has the manual."""
