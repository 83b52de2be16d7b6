"""This module splits pending changes into atoms, and defines rules for which atoms survive.

An *atom* is a unit that a power cut keeps or loses. It is a write's part of one 4 KiB page, a
file's growth without its data (the new bytes are zeros), a truncation, or one directory operation.
A rule keeps some of the pending atoms and loses the others. In the page where a write is torn, it
keeps only some of the 512-byte sectors.

The table shows the rules as they appear in a state's name. OP is an operation's number in the
record, PIECE is one of its pages (from 0), and SECTOR is a sector of that page.

| rule | what survives |
|---|---|
| `all`, `none` | everything, or nothing |
| `names` | only directory operations and growths |
| `data` | everything except directory operations |
| `through:OP` | the operations that began no later than OP |
| `drop:OP`, `drop:OP.PIECE` | everything except that operation or page |
| `only:OP`, `only:OP.PIECE` | only that operation or page |
| `torn:OP.PIECE.SECTOR` | the operations before OP, and OP's data before that sector |
| `tail:OP.PIECE.SECTOR` | the operations before OP, and OP's data from that sector on |
| `random:SEED` | a random subset of atoms and sectors |
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from jepsen_like.sim.ports.content import Content
from jepsen_like.sim.ports.volume import SECTOR_BYTES, DirectoryChange, Inode, PendingChange

PIECE_BYTES: Final = 4096
"""The unit in which the page cache writes data back."""
SECTORS_PER_PIECE: Final = PIECE_BYTES // SECTOR_BYTES
RANDOM_RULES: Final = 2
"""The number of random rules that are tried at one point."""
_ALL_SECTORS: Final = (1 << SECTORS_PER_PIECE) - 1


class AtomKind(Enum):
    """An atom is a file's growth, a page of a write, a truncation or a directory operation."""

    GROWTH = "growth"
    PIECE = "piece"
    CUT = "cut"
    NAME = "name"


@dataclass(frozen=True, slots=True, eq=False)
class Atom:
    """An atom is a part of a pending operation that a crash keeps or loses independently."""

    operation: int
    piece: int
    """The page's number within the operation, from 0. It is 0 for the other kinds of atoms."""
    kind: AtomKind
    inode: Inode | None = None
    change: PendingChange | None = None
    name: DirectoryChange | None = None
    start: int = 0
    end: int = 0
    """The end of a piece's byte range in the file, which begins at `start`."""

    def apply(self, content: Content, sectors: int) -> None:
        """Apply the atom to a file's content. `sectors` is the mask of a piece's surviving sectors."""
        change = self.change
        assert change is not None
        match self.kind:
            case AtomKind.GROWTH:
                if change.size_after > len(content):
                    content.resize(change.size_after)
            case AtomKind.CUT:
                content.resize(change.offset)
            case AtomKind.PIECE:
                assert change.data is not None
                for low, high in self._runs(sectors):
                    content.write(low, change.data[low - change.offset : high - change.offset])
            case AtomKind.NAME:
                raise AssertionError("an operation of a directory has no content")

    def _runs(self, sectors: int) -> list[tuple[int, int]]:
        if sectors == _ALL_SECTORS:
            return [(self.start, self.end)]
        page = self.start // PIECE_BYTES * PIECE_BYTES
        runs: list[tuple[int, int]] = []
        for number in range(SECTORS_PER_PIECE):
            low = max(self.start, page + number * SECTOR_BYTES)
            high = min(self.end, page + (number + 1) * SECTOR_BYTES)
            if sectors >> number & 1 and low < high:
                runs.append((low, high))
        return runs


Kept = Mapping[Atom, int]
"""The atoms that survive, each with the mask of its surviving sectors."""


def atoms_of_change(operation: int, inode: Inode, change: PendingChange) -> list[Atom]:
    """Split a file's pending change into atoms."""
    if change.data is None:
        return [Atom(operation, 0, AtomKind.CUT, inode, change)]
    atoms: list[Atom] = []
    if change.size_after > len(inode.durable):
        atoms.append(Atom(operation, 0, AtomKind.GROWTH, inode, change))
    end = change.offset + len(change.data)
    first = change.offset // PIECE_BYTES
    # Files are zero-filled before their first use. Zeros over zeros change only the size.
    alone = change is inode.pending[0]
    for number in range(first, -(-end // PIECE_BYTES)):
        low = max(change.offset, number * PIECE_BYTES)
        high = min(end, (number + 1) * PIECE_BYTES)
        if (
            alone
            and not any(change.data[low - change.offset : high - change.offset])
            and not any(inode.durable.read(low, high - low))
        ):
            continue
        atoms.append(
            Atom(operation, number - first, AtomKind.PIECE, inode, change, start=low, end=high)
        )
    return atoms


def survivors(atoms: Sequence[Atom], rule: str) -> Kept:
    """Return the atoms that a rule keeps. Raises ValueError for an unknown rule."""
    name, _, argument = rule.partition(":")
    numbers = tuple(int(part) for part in argument.split(".")) if argument else ()
    match name, numbers:
        case "all", ():
            return dict.fromkeys(atoms, _ALL_SECTORS)
        case "none", ():
            return {}
        case "names", ():
            names = {AtomKind.NAME, AtomKind.GROWTH}
            return {atom: _ALL_SECTORS for atom in atoms if atom.kind in names}
        case "data", ():
            return {atom: _ALL_SECTORS for atom in atoms if atom.kind is not AtomKind.NAME}
        case "through", (last,):
            return {atom: _ALL_SECTORS for atom in atoms if atom.operation <= last}
        case "drop", chosen:
            return {atom: _ALL_SECTORS for atom in atoms if not _is(atom, chosen)}
        case "only", chosen:
            return {atom: _ALL_SECTORS for atom in atoms if _is(atom, chosen)}
        case (("torn" | "tail"), (operation, piece, sector)):
            return _torn(atoms, operation, piece, sector, head=name == "torn")
        case "random", (seed,):
            return _random(atoms, random.Random(seed))
    raise ValueError(f"{rule!r} is no rule")


def _is(atom: Atom, chosen: tuple[int, ...]) -> bool:
    return (atom.operation, atom.piece)[: len(chosen)] == chosen


def _torn(
    atoms: Sequence[Atom], operation: int, piece: int, sector: int, *, head: bool
) -> dict[Atom, int]:
    below = (1 << sector) - 1
    kept: dict[Atom, int] = {}
    for atom in atoms:
        if atom.operation < operation or (
            atom.operation == operation and atom.kind is not AtomKind.PIECE
        ):
            kept[atom] = _ALL_SECTORS
        elif atom.operation == operation:
            if atom.piece == piece:
                kept[atom] = below if head else _ALL_SECTORS & ~below
            elif (atom.piece < piece) is head:
                kept[atom] = _ALL_SECTORS
    return kept


def _random(atoms: Sequence[Atom], rng: random.Random) -> dict[Atom, int]:
    likely, torn = rng.random(), rng.random() * 0.5
    kept: dict[Atom, int] = {}
    for atom in atoms:
        if atom.kind is AtomKind.PIECE and rng.random() < torn:
            kept[atom] = rng.getrandbits(SECTORS_PER_PIECE)
        elif rng.random() < likely:
            kept[atom] = _ALL_SECTORS
    return kept


def rules_at_begin(
    atoms: Sequence[Atom], newest: int, rng: random.Random, others_max: int
) -> list[str]:
    """Return the rules to try when the operation `newest` has just begun.

    They keep that operation whole, torn or alone. States without it were found at earlier points.
    """
    of_newest = [atom for atom in atoms if atom.operation == newest]
    if not of_newest:
        return []
    rules = ["all", f"only:{newest}"]
    pieces = [atom for atom in of_newest if atom.kind is AtomKind.PIECE]
    for atom in pieces:
        first = atom.start % PIECE_BYTES // SECTOR_BYTES
        last = (atom.end - 1) % PIECE_BYTES // SECTOR_BYTES
        places = {first, last} if last > first else {first}
        if last - first > 1:
            places.add(rng.randint(first + 1, last))
        for sector in sorted(places):
            if atom.piece or sector > first:
                rules.append(f"torn:{newest}.{atom.piece}.{sector}")
            rules.append(f"tail:{newest}.{atom.piece}.{sector}")
    if len(of_newest) > 1:
        for piece in sorted({atom.piece for atom in of_newest}):
            rules.extend((f"drop:{newest}.{piece}", f"only:{newest}.{piece}"))
        rules.append("names")
    others = _sample(sorted({a.operation for a in atoms if a.operation < newest}), rng, others_max)
    rules.extend(f"drop:{operation}" for operation in others)
    if len(atoms) > 2:
        rules.extend(_random_rules(rng))
    return rules


def rules_at_end(atoms: Sequence[Atom], rng: random.Random, others_max: int) -> list[str]:
    """Return the rules to try when something has just become durable, or more was promised."""
    rules = ["none"]
    if not atoms:
        return rules
    rules.append("all")
    kinds = {atom.kind for atom in atoms}
    if AtomKind.NAME in kinds and len(kinds) > 1:
        rules.extend(("names", "data"))
    pending = sorted({atom.operation for atom in atoms})
    if len(pending) > 1:
        for operation in _sample(pending, rng, others_max):
            rules.extend((f"drop:{operation}", f"only:{operation}", f"through:{operation}"))
        rules.extend(_random_rules(rng))
    return rules


def _random_rules(rng: random.Random) -> list[str]:
    return [f"random:{rng.getrandbits(32)}" for _ in range(RANDOM_RULES)]


def _sample(numbers: Sequence[int], rng: random.Random, count: int) -> list[int]:
    if len(numbers) <= count:
        return list(numbers)
    # Prefer the newest operations, which reveal the most.
    newest = list(numbers[-(count // 2) :])
    return sorted([*rng.sample(numbers[: -(count // 2)], count - len(newest)), *newest])
