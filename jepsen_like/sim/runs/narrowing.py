"""A narrowing reduces a seed to fewer kinds of faults, strikes, operations and clients.

It is applied to the options that the seed drew, so everything else stays the same. It can be
written as, and read from, the arguments of `make sim` and `python -m jepsen_like.sim`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from jepsen_like.sim.options import COMPACTION_FAULTS, FAULTS, TRANSACTION_FAULT, SimOptions
from jepsen_like.sim.ports.object_store import STORE_FAULTS


@dataclass(frozen=True, slots=True)
class Narrowing:
    """A narrowing lists what to leave out of a seed. None or an empty tuple leaves out nothing."""

    without: tuple[str, ...] = ()
    """The kinds of faults to omit."""
    skip: tuple[int, ...] = ()
    """The numbers of the strikes to omit, from 0."""
    strikes: int | None = None
    """The largest number of strikes."""
    operations: int | None = None
    """The largest number of records per producer."""
    load_ms: int | None = None
    """How long clients work under faults."""
    producers: int | None = None
    consumers: int | None = None
    groups: int | None = None
    members: int | None = None

    def apply(self, options: SimOptions) -> SimOptions:
        """Return the options with this narrowing applied."""

        def least(drawn: int, wanted: int | None) -> int:
            return drawn if wanted is None else min(drawn, wanted)

        return replace(
            options,
            without=self.without,
            skip=self.skip,
            strikes_max=self.strikes,
            records_per_producer=least(options.records_per_producer, self.operations),
            load_ms=min(options.load_ms, options.load_ms if self.load_ms is None else self.load_ms),
            producers=least(options.producers, self.producers),
            consumers=least(options.consumers, self.consumers),
            groups=least(options.groups, self.groups),
            members=least(options.members, self.members),
        )

    def settings(self) -> list[tuple[str, str]]:
        """Return the name and value of each reduction."""
        numbers = (
            ("strikes", self.strikes),
            ("operations", self.operations),
            ("load-ms", self.load_ms),
            ("producers", self.producers),
            ("consumers", self.consumers),
            ("groups", self.groups),
            ("members", self.members),
        )
        return [
            *([("without", ",".join(map(hyphened, self.without)))] if self.without else []),
            *([("skip", ",".join(map(str, self.skip)))] if self.skip else []),
            *((name, str(value)) for name, value in numbers if value is not None),
        ]

    def make_arguments(self) -> str:
        """Return the arguments for `make sim`, such as `WITHOUT=bit-rot STRIKES=3`."""
        settings = ((name.upper().replace("-", "_"), value) for name, value in self.settings())
        return "".join(f" {name}={value}" for name, value in settings)

    def arguments(self) -> list[str]:
        """Return the arguments for `python -m jepsen_like.sim`."""
        return [part for name, value in self.settings() for part in (f"--{name}", value)]


def hyphened(fault: str) -> str:
    """Return a fault's name with hyphens instead of spaces."""
    return fault.replace(" ", "-")


def faults_named(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of faults. Raises ValueError for an unknown name."""
    by_name = {
        hyphened(fault): fault
        for fault in (*FAULTS, *COMPACTION_FAULTS, TRANSACTION_FAULT, *STORE_FAULTS)
    }
    names = [name for name in text.split(",") if name]
    unknown = [name for name in names if name not in by_name]
    if unknown:
        raise ValueError(f"no such fault: {', '.join(unknown)}; there are {', '.join(by_name)}")
    return tuple(by_name[name] for name in names)


def strikes_named(text: str) -> tuple[int, ...]:
    """Parse a comma-separated list of strike numbers."""
    return tuple(int(number) for number in text.split(",") if number)


def replay_command(seed: int, narrowing: Narrowing | None = None) -> str:
    """Return the command that replays a seed with this narrowing."""
    narrowing = narrowing if narrowing is not None else Narrowing()
    arguments: Sequence[str] = ["--seed", str(seed), *narrowing.arguments()]
    return (
        f"make sim SEED={seed}{narrowing.make_arguments()}"
        f"    (or: python -m jepsen_like.sim {' '.join(arguments)})"
    )
