"""One round of the storm on a closed cluster of real nodes."""

from pathlib import Path

from jepsen_like.checkers.evidence import Evidence
from jepsen_like.storm.storm import FAULTS, ROTATION, Storm


async def test_revocations_hold_through_kills_and_a_ca_rotation(tmp_path: Path) -> None:
    """Nobody gets in without a right, nobody is kept out with one, and no record is lost."""
    storm = Storm(tmp_path, seed=1)
    assert await storm.run(0) == [], f"make storm SEED=1; see {tmp_path}"
    assert set(storm.struck) == {*FAULTS, *ROTATION}
    assert {use.kind for use in Evidence(storm.recording.history).uses} == {"ok", "fail"}
