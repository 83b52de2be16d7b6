"""This module lists the distinct states that a power cut could leave at the points of a record.

The same disk state often occurs at many points. It must contain what was promised at the last of
them, and may contain only what was possible at the first. If there are more states than were
requested, a seeded sample is taken.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from jepsen_like.crash_states.losses import Atom, rules_at_begin, rules_at_end, survivors
from jepsen_like.crash_states.pending import Playback
from jepsen_like.crash_states.promise import Promise, between
from jepsen_like.crash_states.record import Event
from jepsen_like.sim.ports.volume import Volume

OTHERS_MAX: Final = 6
"""The number of pending operations that are individually dropped or kept at one point."""


@dataclass(slots=True)
class Place:
    """A place says at which points of the record, and by which rule, a state was found."""

    point: int
    """The index of the event after which the power is cut."""
    rule: str
    first: int
    last: int
    """The last point at which the state was found. `first` is the first."""

    @property
    def name(self) -> str:
        """The name on the command line, POINT/RULE."""
        return f"{self.point}/{self.rule}"


@dataclass(frozen=True, slots=True)
class CrashState:
    """A crash state is a disk after a power cut, with the promise that it must fulfil."""

    name: str
    point: int
    digest: str
    volume: Volume
    promise: Promise
    lost: Sequence[str]
    """The operations that were lost in whole or in part."""


def find_states(
    base: Callable[[], Volume], events: Sequence[Event], seed: int, after: int = -1
) -> tuple[dict[str, Place], int]:
    """Find every state that the rules reach at points later than `after`.

    Return their places by digest, and the number of rules that were tried.
    """
    rng = random.Random(seed)
    playback = Playback(base())
    found: dict[str, Place] = {}
    tries = 0
    for point, event in enumerate(events):
        durable = playback.play(event)
        if point <= after or (event.ended and not durable and event.kept is event.promised):
            continue
        atoms = playback.atoms()
        rules = (
            rules_at_end(atoms, rng, OTHERS_MAX)
            if event.ended
            else rules_at_begin(atoms, event.operation.number, rng, OTHERS_MAX)
        )
        for rule in rules:
            tries += 1
            digest = playback.digest(survivors(atoms, rule))
            place = found.get(digest)
            if place is None:
                found[digest] = Place(point, rule, point, point)
            else:
                place.last = point
    return found, tries


def sample(found: dict[str, Place], count: int, seed: int) -> list[tuple[str, Place]]:
    """Return at most `count` of the states, in the order of the record."""
    places = list(found.items())
    if len(places) > count:
        places = random.Random(seed).sample(places, count)
    return sorted(places, key=lambda item: (item[1].point, item[1].rule))


def states_at(
    base: Callable[[], Volume],
    events: Sequence[Event],
    places: Sequence[tuple[str, Place]],
) -> Iterator[CrashState]:
    """Build and yield the states one at a time. `places` must be in the order of the record."""
    playback = Playback(base())
    operations = {event.operation.number: str(event.operation) for event in events}
    played = 0
    atoms: list[Atom] = []
    for digest, place in places:
        while played <= place.point:
            playback.play(events[played])
            played += 1
            atoms = []
        atoms = atoms or playback.atoms()
        kept = survivors(atoms, place.rule)
        whole = survivors(atoms, "all")
        lost = sorted({a.operation for a in atoms if kept.get(a) != whole[a]})
        yield CrashState(
            place.name,
            place.point,
            digest,
            playback.volume(kept),
            between(events[place.first].promised, events[place.last].kept),
            [operations[number] for number in lost],
        )
