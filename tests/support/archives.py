"""Unpacks the project's own tar archives."""

import tarfile
from pathlib import Path


def extract_all(archive: tarfile.TarFile, folder: Path) -> None:
    """Extract all files, with the filter for data on the Pythons that have it (3.11.4 and later)."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)
