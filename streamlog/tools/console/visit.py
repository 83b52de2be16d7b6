"""Gives a page its request's fields, its user's client, and the methods that build a response."""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from datetime import UTC
from typing import Any, Final, Generic, TypeVar

from starlette.responses import HTMLResponse, RedirectResponse, Response

from streamlog.model.position_specs import OFFSET_MAX, PositionSpec, parse_position
from streamlog.tools.console.decoding import RecordDecoder
from streamlog.tools.console.fairness import FairLimiter, Requester
from streamlog.tools.console.rendering import TEMPLATES, url
from streamlog.tools.console.sessions import ConsoleSession
from streamlog.tools.console.surveys import BackgroundQuery

T = TypeVar("T")

PAGE_ROWS: Final = 50
FIRST_LOAD_WAIT_S: Final = 0.04
"""How long a page waits for its background queries on its first load.

The page is shown without the results that take longer.
"""
REFRESH_WAIT_S: Final = 1.0
"""How long a page waits for its background queries when the browser refreshes it, with `wait=1`."""


@dataclass(frozen=True, slots=True)
class TablePage(Generic[T]):
    """One page of a paginated HTML table: its rows, its number from 1, and the table's totals."""

    rows: Sequence[T]
    number: int
    pages: int
    total: int


class RequestFields(dict[str, str]):
    """The fields of a URL's query string or of a posted form. A missing field reads as ""."""

    def __missing__(self, name: str) -> str:
        return ""

    def number(self, name: str, low: int = 0, high: int = OFFSET_MAX) -> int | None:
        """Parse a field as a whole number, or return None if it is empty. Raises ValueError."""
        text = self[name].strip()
        if not text:
            return None
        if re.fullmatch("[0-9]{1,19}", text) and low <= int(text) <= high:
            return int(text)
        range_description = f"{low} or more" if high == OFFSET_MAX else f"{low} to {high}"
        raise ValueError(f"{name} is {text!r}, but must be a whole number, {range_description}")

    def place(self, name: str) -> PositionSpec:
        """Parse a field as a position in a log, such as an offset or a time. Raises ValueError.

        A time without a zone is UTC.
        """
        now_ms = time.time_ns() // 1_000_000
        return parse_position(
            name, self[name].strip(), now_ms, lambda naive_time: naive_time.replace(tzinfo=UTC)
        )


@dataclass
class PageVisit:
    """One HTTP request to the console, as a page's handler receives it, with the user's session.

    `path` is the page's path without the proxy's `prefix`. `shown` holds the variables that every
    template gets.
    """

    path: str
    query: RequestFields
    session: ConsoleSession
    shown: dict[str, Any]
    caller: Requester
    reads: FairLimiter
    prefix: str = ""
    form: RequestFields = field(default_factory=RequestFields)
    _surveys: list[BackgroundQuery[Any]] = field(default_factory=list)
    _started_at_s: float = field(default_factory=time.monotonic)

    def __post_init__(self) -> None:
        self.client, self.admin = self.session.client, self.session.admin

    async def survey(
        self, key: Hashable, run_query: Callable[[], Awaitable[T]]
    ) -> BackgroundQuery[T]:
        """Return the cached background query for `key`, and run it again if a refresh is due.

        Wait only briefly for the result, so that a slow query does not delay the page.
        """
        background_query: BackgroundQuery[T] = self.session.surveys.of(key, self.caller)
        self._surveys.append(background_query)
        max_wait_s = REFRESH_WAIT_S if self.query["wait"] else FIRST_LOAD_WAIT_S
        await background_query.refresh_if_due(
            run_query, self._started_at_s + max_wait_s - time.monotonic()
        )
        return background_query

    def new_decoder(self) -> RecordDecoder:
        """Return a decoder of records, which knows only the schemas that this visitor may read."""
        return RecordDecoder(self.session.schemas)

    def acquire_read_slot(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that limits how many reads of records a visitor runs at once.

        Reading records is the console's most costly work.
        """
        return self.reads.acquire(self.caller)

    async def read_in_background(
        self, key: Hashable, run_query: Callable[[], Awaitable[T]]
    ) -> BackgroundQuery[T]:
        """Run a background query that reads records, within the visitor's limit on such reads.

        The query is cached for each account separately, so that no account waits for another's limit.
        """

        async def in_turn() -> T:
            async with self.acquire_read_slot():
                return await run_query()

        # A browser has no cookie during its first request, so the cookie is not part of the key.
        return await self.survey((self.caller.account, key), in_turn)

    def paged(self, rows: Sequence[T]) -> TablePage[T]:
        """Return the page of the rows that the URL's `page` parameter selects. Raises ValueError."""
        page_count = max(1, -(-len(rows) // PAGE_ROWS))
        page_number = min(self.query.number("page", 1) or 1, page_count)
        return TablePage(
            rows[(page_number - 1) * PAGE_ROWS : page_number * PAGE_ROWS],
            page_number,
            page_count,
            len(rows),
        )

    def filter_by_search(self, rows: Sequence[T], text_of: Callable[[T], str]) -> list[T]:
        """Return the rows whose text contains the query field `q`, ignoring case."""
        search_text = self.query["q"].strip().casefold()
        return [row for row in rows if search_text in text_of(row).casefold()]

    def url(self, path: str, /, **fields: object) -> str:
        """Return the URL of a console page or a static file, including the proxy's path prefix."""
        return url(self.prefix + path, **fields)

    def here(self, **changed_fields: object) -> str:
        """Return the address of this page, with some query fields changed."""
        return self.url(self.path, **{**self.query, "wait": None, "done": None, **changed_fields})

    def page(self, template: str, **values: object) -> Response:
        """Render a template as the response."""
        is_pending = any(background_query.is_pending for background_query in self._surveys)
        context = {"query": self.query, "form": self.form, "here": self.here, "path": self.path}
        html = TEMPLATES.get_template(template).render(
            self.shown, **context, **values, url=self.url, is_pending=is_pending
        )
        return HTMLResponse(html)

    def redirect_with_message(self, message: str, path: str, /, **fields: object) -> Response:
        """Redirect to a page after a change, and show a confirmation message there."""
        confirmation_id = self.session.confirmations.put(message, self.caller)
        return RedirectResponse(self.url(path, **fields, done=confirmation_id), 303)


Handler = Callable[[PageVisit], Awaitable[Response]]


@dataclass(frozen=True, slots=True)
class PageHandlers:
    """The handlers of one path.

    `show` answers a GET and changes nothing. A POST names one of the `actions` in its field `action`.
    If the action fails, the page is shown again with the error and with the visitor's input.
    """

    show: Handler
    actions: Mapping[str, Handler] = field(default_factory=dict)
