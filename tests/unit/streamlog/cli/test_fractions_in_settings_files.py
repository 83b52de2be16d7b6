"""A fraction in a node's settings file gets the error of its setting."""

import pytest

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.node.process.resolved_settings import resolve_settings


def refusal(path, line):
    path.write_text(line)
    with pytest.raises(CommandFailed) as failure:
        resolve_settings({}, {}, path)
    assert failure.value.exit_code == EXIT_USAGE
    assert str(path) in failure.value.message
    return failure.value.message


@pytest.mark.parametrize("number", ["1.5", "900.0", "inf"])
@pytest.mark.parametrize("key", ["election.timeout.ms", "node.id"])
def test_the_error_names_the_allowed_values(tmp_path, key, number):
    message = refusal(tmp_path / "node.toml", f"{key} = {number}")
    allowed_values = NODE_SETTINGS[key].allowed_values
    assert f"{key} = '{number}' is not allowed: a whole number, {allowed_values}" in message


def test_a_fraction_does_not_become_text(tmp_path):
    """TOML would turn the rack 1.10 into 1.1."""
    assert "is not text" in refusal(tmp_path / "node.toml", "rack = 1.10")
