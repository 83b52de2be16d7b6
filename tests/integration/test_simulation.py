"""300 simulated clusters under faults, and that a seed decides everything."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from jepsen_like.sim.options import (
    COMPACTION_FROM,
    MESSAGING_FROM,
    MQTT_FROM,
    PROTOCOLS_FROM,
    QUEUES_FROM,
    SPARSE_FROM,
    TIERED_FROM,
    TRANSACTIONS_FROM,
    draw_options,
)
from jepsen_like.sim.runs.narrowing import Narrowing
from jepsen_like.sim.runs.runner import Summary, digest_elsewhere, failure_of
from jepsen_like.sim.runs.struck import add_struck, never_struck, struck_shown
from jepsen_like.sim.simulation import Outcome, simulate
from streamlog.extensions import compiled_sieve

pytestmark = pytest.mark.flaky(reruns=0)
"""A seed decides everything: one that fails once must not pass for one that does not."""

SEEDS = 300
CHUNK = 10
IN_CI = (0, 10, 20, 30, 40, 70, 80, 100)
"""First seeds of chunks: with 15 closed clusters, 20 of Kafka, and those that catch planted bugs."""
QUEUES_IN_CI = (*range(8), 75, 76)
"""The last two are secured clusters."""
COMPACTION_TIERS: dict[int, pytest.MarkDecorator | tuple[()]] = {
    2: pytest.mark.quick,
    0: (),
    1: (),
    3: (),
    75: (),
}
"""The seeds that CI runs. The last has a secured cluster."""
TRANSACTIONS_IN_CI = (2, 12, 19, 75)
"""The first has one node, and the last a secured cluster."""
PROTOCOLS_IN_CI = (4, 6, 13, 16, 75)
"""Each protocol is in at least three of these seeds. The last has a secured cluster."""
SHRINK_S = 30.0


def failure(outcome: Outcome, shrink_s: float) -> str:
    """Violations, replay command, options, and the end of the trace; shrunk within a time."""
    summary = Summary(outcome.seed, outcome.violations, 0, 0.0, 0.0, trace=outcome.trace)
    return failure_of(summary, shrink_s)


@pytest.fixture(scope="session")
def struck_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """One that all workers of a run share."""
    base = tmp_path_factory.getbasetemp()
    shared = base.parent if "PYTEST_XDIST_WORKER" in os.environ else base
    folder = shared / "struck"
    folder.mkdir(exist_ok=True)
    return folder


@pytest.mark.parametrize(
    "first",
    [
        pytest.param(first, marks=() if first in IN_CI else pytest.mark.exhaustive)
        for first in range(0, SEEDS, CHUNK)
    ],
)
def test_no_seed_breaks_a_promise(
    first: int, struck_folder: Path, record_property: Callable[[str, object], None]
) -> None:
    """Nothing acknowledged is lost, doubled or reordered; replicas agree; Raft's invariants hold
    after every turn. And over CI's chunks every fault took effect: the last one judges that."""
    failures: list[str] = []
    acknowledged = 0
    struck: Counter[str] = Counter()
    for seed in range(first, first + CHUNK):
        outcome = simulate(seed)
        acknowledged += outcome.counts["acknowledged"]
        struck.update(outcome.strikes)
        if outcome.violations:
            failures.append(failure(outcome, 0.0 if failures else SHRINK_S))
    assert not failures, "\n".join(failures)
    assert acknowledged > CHUNK * 100, "the clusters did hardly anything"
    total = add_struck(struck_folder, first, struck, IN_CI) if first in IN_CI else None
    if total is not None:
        record_property("struck", f"faults of {CHUNK * len(IN_CI)} seeds: {struck_shown(total)}")
        assert not never_struck(total), f"some never took effect: {struck_shown(total)}"


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(QUEUES_FROM + n, marks=() if n in QUEUES_IN_CI else pytest.mark.exhaustive)
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_queues(seed: int) -> None:
    """See `jepsen_like.queues.checks`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    assert outcome.counts["queue messages"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(COMPACTION_FROM + n, marks=COMPACTION_TIERS.get(n, pytest.mark.exhaustive))
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_compaction(seed: int) -> None:
    """See `jepsen_like.sim.checks.compaction`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    assert outcome.counts["keyed records"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(
            TRANSACTIONS_FROM + n, marks=() if n in TRANSACTIONS_IN_CI else pytest.mark.exhaustive
        )
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_transactions(seed: int) -> None:
    """See `jepsen_like.sim.checks.transactions`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    if seed - TRANSACTIONS_FROM in TRANSACTIONS_IN_CI:  # Faults leave a few others no time to work.
        assert outcome.counts["records copied"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(SPARSE_FROM + n, marks=() if n < 4 else pytest.mark.exhaustive)
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_without_a_full_mesh(seed: int) -> None:
    """See `jepsen_like.sim.checks.mesh`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(TIERED_FROM + n, marks=() if n < 4 else pytest.mark.exhaustive)
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_tiered_storage(seed: int) -> None:
    """See `jepsen_like.sim.checks.tiers`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    assert outcome.counts["objects written"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(MESSAGING_FROM + n, marks=() if n % 60 < 4 else pytest.mark.exhaustive)
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_messaging(seed: int) -> None:
    """See `jepsen_like.sim.messaging`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    assert outcome.counts["confirmed"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(MQTT_FROM + n, marks=() if n < 10 else pytest.mark.exhaustive)
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_mqtt(seed: int) -> None:
    """See `jepsen_like.sim.mqtt`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    assert outcome.counts["published"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(
            PROTOCOLS_FROM + n, marks=() if n in PROTOCOLS_IN_CI else pytest.mark.exhaustive
        )
        for n in range(100)
    ],
)
def test_no_seed_breaks_a_promise_of_the_other_protocols(seed: int) -> None:
    """See `jepsen_like.sim.protocols`."""
    outcome = simulate(seed)
    assert not outcome.violations, failure(outcome, SHRINK_S)
    if seed - PROTOCOLS_FROM in PROTOCOLS_IN_CI:  # Faults leave a few others no time to work.
        assert outcome.strikes["crossed protocols"]


@pytest.mark.parametrize(
    "seed",
    [
        1,
        75,
        89,
        MESSAGING_FROM + 1,
        MQTT_FROM + 1,
        PROTOCOLS_FROM + 13,
        pytest.param(PROTOCOLS_FROM + 16, marks=pytest.mark.exhaustive),
        pytest.param(SPARSE_FROM + 1, marks=pytest.mark.exhaustive),
        pytest.param(QUEUES_FROM + 1, marks=pytest.mark.exhaustive),
        pytest.param(COMPACTION_FROM + 2, marks=pytest.mark.exhaustive),
        pytest.param(TRANSACTIONS_FROM + 9, marks=pytest.mark.exhaustive),
        pytest.param(TIERED_FROM, marks=pytest.mark.exhaustive),
    ],
)
def test_a_seed_replays_bit_for_bit(seed: int) -> None:
    """Trace, history, number of events and final time are the same in this process and in
    another one whose strings hash differently."""
    assert simulate(seed).digest == digest_elsewhere(seed, hash_seed=4_711 + seed)


@pytest.mark.exhaustive
def test_a_seed_is_the_same_without_the_compiled_sieve(monkeypatch: pytest.MonkeyPatch) -> None:
    """That includes the moments at which the key map is full."""
    outcome = simulate(COMPACTION_FROM + 19)
    assert outcome.strikes["key map full"]
    monkeypatch.setattr(compiled_sieve, "codec", None)
    assert simulate(COMPACTION_FROM + 19).digest == outcome.digest


def test_a_narrowed_seed_replays_bit_for_bit() -> None:
    """With less of it too, as the arguments of the command say."""
    narrowing = Narrowing(
        without=("bit rot", "pause one"), skip=(2, 3), strikes=9, operations=60, load_ms=3_000
    )
    outcome = simulate(1, narrowing.apply(draw_options(1)))
    assert outcome.counts["operations"] < 500
    assert outcome.digest == digest_elsewhere(1, narrowing, hash_seed=7)
