"""Large deleted files are freed step by step, unless that could harm a reader or fill the disk."""

import asyncio
import errno
import os
import sys
import threading
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace

import pytest

from streamlog.adapters.disk import reclaimer
from streamlog.adapters.disk.disk import RealDisk
from streamlog.adapters.disk.reclaimer import TRUNCATE_STEP_BYTES, WAITING_FILES_MAX

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has file leases.")

DATA = b"x" * (3 * TRUNCATE_STEP_BYTES + 5)


@pytest.fixture
def steps(monkeypatch):
    """The sizes to which files were shortened."""
    sizes, truncate = [], os.ftruncate

    def note(descriptor, size):
        sizes.append(size)
        truncate(descriptor, size)

    monkeypatch.setattr(os, "ftruncate", note)
    return sizes


@pytest.fixture
async def disk(tmp_path):
    disk = RealDisk(tmp_path)
    yield disk
    await disk.close()
    assert held(tmp_path) == 0


def held(directory):
    """Return how many deleted files of the directory this process has open."""
    links = map(os.path.realpath, Path("/proc/self/fd").iterdir())
    return sum(link.startswith(str(directory)) and link.endswith("(deleted)") for link in links)


def wait_until_freed():
    for thread in threading.enumerate():
        if thread.name == "reclaimer":
            thread.join()


@pytest.mark.parametrize("tree", [False, True])
async def test_a_large_file_loses_its_name_at_once_and_its_space_in_steps(
    tmp_path, disk, steps, tree
):
    for _ in range(2):
        (path := tmp_path / "a/b/large").parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(DATA)
        await (disk.remove_tree("a") if tree else disk.remove("a/b/large"))
        assert not path.exists()
        assert (tmp_path / "a").exists() != tree
        wait_until_freed()
        assert held(tmp_path) == 0
    assert steps == [2 * TRUNCATE_STEP_BYTES + 5, TRUNCATE_STEP_BYTES + 5, 5] * 2


@pytest.mark.parametrize("tree", [False, True])
@pytest.mark.parametrize("link", [os.link, os.symlink])
async def test_a_file_with_another_name_stays_whole(tmp_path, disk, link, tree):
    (tmp_path / "a").mkdir()
    (tmp_path / "backup").write_bytes(DATA)
    link(tmp_path / "backup", tmp_path / "a/large")
    await (disk.remove_tree("a") if tree else disk.remove("a/large"))
    wait_until_freed()
    assert (tmp_path / "backup").read_bytes() == DATA


async def test_a_program_that_has_the_file_open_still_reads_all_of_it(tmp_path, disk):
    (tmp_path / "large").write_bytes(DATA)
    with (tmp_path / "large").open("rb") as file:
        # The child prints the file's size once its standard input has ended.
        script = f"cat; wc -c < /dev/fd/{file.fileno()}"
        child = await asyncio.create_subprocess_shell(
            script, pass_fds=[file.fileno()], stdin=PIPE, stdout=PIPE
        )
    await disk.remove("large")
    wait_until_freed()
    assert int((await child.communicate(b""))[0]) == len(DATA)


async def test_few_files_wait_and_closing_frees_them(tmp_path, disk, monkeypatch):
    monkeypatch.setattr(reclaimer, "PAUSE_SECONDS", 3_600)
    for _ in range(WAITING_FILES_MAX + 3):
        (tmp_path / "large").write_bytes(DATA)
        await disk.remove("large")
    assert held(tmp_path) == WAITING_FILES_MAX


async def test_a_nearly_full_disk_gets_the_space_at_once(tmp_path, disk, monkeypatch):
    monkeypatch.setattr(reclaimer, "PAUSE_SECONDS", 3_600)
    monkeypatch.setattr(os, "fstatvfs", lambda _: SimpleNamespace(f_bavail=9, f_frsize=len(DATA)))
    (tmp_path / "large").write_bytes(DATA)
    await disk.remove("large")
    assert held(tmp_path) == 0


async def test_a_file_that_cannot_be_shortened_is_freed_at_once(tmp_path, disk, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, "broken")

    monkeypatch.setattr(os, "ftruncate", fail)
    (tmp_path / "large").write_bytes(DATA)
    await disk.remove("large")
    wait_until_freed()
    assert held(tmp_path) == 0
