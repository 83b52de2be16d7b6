"""What `make release` checks before it builds anything."""

import shutil
import subprocess

import pytest

from deploy import release
from streamlog.model.version import VERSION

FILES = sorted({"pyproject.toml", *dict(release.VERSION_PLACES)})


def test_all_files_state_the_same_version():
    assert release.agreed_version(release.ROOT) == VERSION


@pytest.mark.parametrize("changed", FILES)
def test_a_file_with_another_version_is_named(tmp_path, changed):
    for file in FILES:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(release.ROOT / file, tmp_path / file)
    (tmp_path / changed).write_text((tmp_path / changed).read_text().replace(VERSION, "99.0.0"))
    with pytest.raises(release.ReleaseRefused, match=rf"{changed} has .*99\.0\.0"):
        release.agreed_version(tmp_path)


@pytest.mark.long
def test_a_version_belongs_to_one_commit_and_follows_the_highest_earlier_tag(tmp_path):
    def git(*arguments):
        author = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
        subprocess.run(["git", *author, *arguments], cwd=tmp_path, check=True)

    git("init")
    previous = release.LAST_UNTAGGED_RELEASE
    for tag in ("v0.9.0", "v0.10.0", "v0.11.0"):
        git("commit", "--allow-empty", "-m", tag)
        git("tag", tag)
        assert release.previous_release(tmp_path) == previous
        previous = tag
    release.check_commit(tmp_path, "0.11.0")
    with pytest.raises(release.ReleaseRefused, match="Another commit has the tag"):
        release.check_commit(tmp_path, "0.10.0")
    (tmp_path / "forgotten").touch()
    with pytest.raises(release.ReleaseRefused, match="forgotten"):
        release.check_commit(tmp_path, "0.12.0")


def test_the_notes_keep_only_links_that_work_outside_the_repository(tmp_path):
    (tmp_path / "CHANGELOG.md").write_text("[a](docs/a.md#b), [c](#c), [d](https://example.com)")
    assert release.release_notes(tmp_path) == "a, [c](#c), [d](https://example.com)"
