"""Finds the members whose filters some records pass, without trying the filters of all members."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Final, Generic, TypeVar

from streamlog.model.record_filter import Token, needed_tokens, passes, tokens_of
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

CHECKS_MAX: Final = 1_000
"""One look-up tries filters this often. Further candidates count as concerned."""
_ALWAYS: Final[Token] = ("",)
"""The token of the filters that need no other. No condition has an empty name."""

Member = TypeVar("Member", bound=Hashable)


class FilterIndex(Generic[Member]):
    """A set of members, each with the filters of which a record must pass one to concern it."""

    def __init__(self) -> None:
        self._tokens: dict[Member, list[Token]] = {}
        self._unfiltered: dict[Member, None] = {}
        self._by_token: dict[Token, dict[Member, Sequence[RecordFilter]]] = {}

    def add(self, member: Member, filters: Sequence[RecordFilter]) -> None:
        """Add a member that is not in the index. If it has no filters, every record concerns it."""
        tokens = self._tokens[member] = []
        if not filters:
            self._unfiltered[member] = None
        for each in filters:
            tokens += min(
                needed_tokens(each),
                key=lambda needed: sum(len(self._by_token.get(token, ())) for token in needed),
                default=[_ALWAYS],
            )
        for token in tokens:
            self._by_token.setdefault(token, {})[member] = filters

    def remove(self, member: Member) -> None:
        """Remove a member that is in the index."""
        self._unfiltered.pop(member, None)
        for token in dict.fromkeys(self._tokens.pop(member)):
            del self._by_token[token][member]
            if not self._by_token[token]:
                del self._by_token[token]

    def concerned(self, records: Sequence[Record]) -> list[Member]:
        """Return every member that one of the records concerns, and past CHECKS_MAX some others."""
        concerned, checks = dict(self._unfiltered), 0
        exhausted: set[Token] = set()
        for record in records if self._by_token else ():
            for token in (_ALWAYS, *tokens_of(record)):
                if token not in self._by_token or token in exhausted:
                    continue
                if checks >= CHECKS_MAX:
                    exhausted.add(token)
                for member, filters in self._by_token[token].items():
                    checks += len(filters)
                    if member not in concerned and (
                        checks > CHECKS_MAX or any(passes(each, record) for each in filters)
                    ):
                        concerned[member] = None
        return list(concerned)
