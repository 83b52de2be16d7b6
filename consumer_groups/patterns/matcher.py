"""Compiles a pattern's syntax tree to an automaton, and matches topic names against it.

Each state of the automaton either consumes a character or branches without consuming one
(Thompson's construction). Matching tracks the set of all possible states. Each set that occurs is
cached with its transitions, so a name usually costs one lookup per character. The cache is cleared
when it reaches PATTERN_CACHE_MAX sets, so a hostile pattern cannot exhaust memory.

Sources: Thompson, "Regular expression search algorithm" (1968); Cox, "Regular Expression Matching
Can Be Simple And Fast" (2007).
"""

from __future__ import annotations

from typing import assert_never

from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import PATTERN_CACHE_MAX, PATTERN_STATES_MAX
from consumer_groups.patterns.syntax import (
    Alternation,
    CharacterSet,
    Concatenation,
    PatternNode,
    Repetition,
    parse,
)

_NO_MATCH = -1


def compile_pattern(pattern_text: str) -> Pattern:
    """Compile a pattern. Raises INVALID_PATTERN."""
    return Pattern(pattern_text, _Automaton(pattern_text).build(parse(pattern_text)))


class _Automaton:
    """The nondeterministic automaton of a topic pattern. State 0 is the accepting state.

    `consumes[i]` is the set of characters that state i accepts, or None if the state only branches.
    `successors[i]` lists the states that follow it.
    """

    def __init__(self, text: str) -> None:
        self._pattern_text = text
        self.consumes: list[frozenset[str] | None] = [None]
        self.successors: list[tuple[int, ...]] = [()]
        self.start_state = 0

    def build(self, node: PatternNode) -> _Automaton:
        """Build the states for `node`, working backwards from the accepting state."""
        self.start_state = self._add_states_for(node, 0)
        return self

    def _add_state(self, accepted_characters: frozenset[str] | None, *next_states: int) -> int:
        if len(self.consumes) >= PATTERN_STATES_MAX:
            raise GroupError(
                GroupErrorReason.INVALID_PATTERN,
                f"pattern {self._pattern_text!a} needs more than {PATTERN_STATES_MAX} states: fewer"
                " or smaller repetitions are allowed",
                {"pattern": ascii(self._pattern_text), "maximum": str(PATTERN_STATES_MAX)},
            )
        self.consumes.append(accepted_characters)
        self.successors.append(next_states)
        return len(self.consumes) - 1

    def _add_states_for(self, node: PatternNode, next_state: int) -> int:
        """Add states that match the syntax tree `node` and lead to `next_state`. Return the first."""
        match node:
            case CharacterSet():
                return self._add_state(node.allowed, next_state)
            case Concatenation():
                for part in reversed(node.parts):
                    next_state = self._add_states_for(part, next_state)
                return next_state
            case Alternation():
                return self._add_state(
                    None, *[self._add_states_for(branch, next_state) for branch in node.branches]
                )
            case Repetition():
                return self._add_repetition(node, next_state)
            case _:
                assert_never(node)

    def _add_repetition(self, node: Repetition, next_state: int) -> int:
        if node.most is None:
            loop_state = self._add_state(None, next_state)
            self.successors[loop_state] = (self._add_states_for(node.part, loop_state), next_state)
            start_state = loop_state
        else:
            start_state = next_state
            for _ in range(node.most - node.least):
                start_state = self._add_state(
                    None, self._add_states_for(node.part, start_state), next_state
                )
        for _ in range(node.least):
            state_count = len(self.consumes)
            start_state = self._add_states_for(node.part, start_state)
            if len(self.consumes) == state_count:
                break  # The part is empty, and nested repetitions of it must cost nothing.
        return start_state


class Pattern:
    """A compiled pattern. Its only mutable state is a cache, which does not affect the results."""

    def __init__(self, text: str, automaton: _Automaton) -> None:
        self.text = text
        self._characters_by_state = automaton.consumes
        self._successors = automaton.successors
        self._start_states = self._epsilon_closure((automaton.start_state,))
        self._reset_cache()

    def matches(self, topic_name: str) -> bool:
        """Return whether the pattern matches the whole name."""
        current_set_index = 0
        for character in topic_name:
            next_set_index = self._transitions[current_set_index].get(character)
            if next_set_index is None:
                next_set_index, current_set_index = self._compute_transition(
                    current_set_index, character
                )
            if next_set_index == _NO_MATCH:
                return False
            current_set_index = next_set_index
        return self._is_accepting_by_set_index[current_set_index]

    def _reset_cache(self) -> None:
        self._state_sets: list[tuple[int, ...]] = []
        self._transitions: list[dict[str, int]] = []
        self._is_accepting_by_set_index: list[bool] = []
        self._index_by_state_set: dict[tuple[int, ...], int] = {}
        self._cache_state_set(self._start_states)

    def _cache_state_set(self, states: tuple[int, ...]) -> int:
        cached_index = self._index_by_state_set.get(states)
        if cached_index is not None:
            return cached_index
        self._index_by_state_set[states] = len(self._state_sets)
        self._state_sets.append(states)
        self._transitions.append({})
        self._is_accepting_by_set_index.append(states[:1] == (0,))
        return len(self._state_sets) - 1

    def _compute_transition(self, current_set_index: int, character: str) -> tuple[int, int]:
        """Compute and cache the set of automaton states that follows the current set on `character`.

        Sets are identified by their index in the cache. Return the index of the next set, or _NO_MATCH,
        and the index of the current set. The latter differs from `current_set_index` if the cache was
        full and had to be cleared.
        """
        states = self._state_sets[current_set_index]
        if len(self._state_sets) >= PATTERN_CACHE_MAX:
            self._reset_cache()
            current_set_index = self._cache_state_set(states)
        next_states = [
            self._successors[state][0]
            for state in states
            if (allowed_characters := self._characters_by_state[state]) is not None
            and character in allowed_characters
        ]
        next_set_index = (
            self._cache_state_set(self._epsilon_closure(next_states)) if next_states else _NO_MATCH
        )
        self._transitions[current_set_index][character] = next_set_index
        return next_set_index, current_set_index

    def _epsilon_closure(self, states: tuple[int, ...] | list[int]) -> tuple[int, ...]:
        """Return the automaton states that are reachable from `states` without reading a character.

        States that only branch are left out.
        """
        visited_states: dict[int, None] = {}
        states_to_visit = list(states)
        while states_to_visit:
            state = states_to_visit.pop()
            if state in visited_states:
                continue
            visited_states[state] = None
            if self._characters_by_state[state] is None:
                states_to_visit += self._successors[state]
        return tuple(
            sorted(
                state
                for state in visited_states
                if state == 0 or self._characters_by_state[state] is not None
            )
        )
