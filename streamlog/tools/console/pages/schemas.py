"""The pages of the schema registry, which list subjects, show schemas and compare versions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from starlette.responses import RedirectResponse, Response

from streamlog.client import (
    Admin,
    ClientError,
    PermissionDenied,
    RegisteredSchema,
    SubjectConfig,
    SubjectVersion,
)
from streamlog.model.errors import UNIMPLEMENTED, Reason
from streamlog.model.subjects import ID_AND_VERSION_MAX
from streamlog.tools.console import schema_text
from streamlog.tools.console.cluster import DESCRIBED_AT_ONCE
from streamlog.tools.console.pages.topics import topic_heading_context, topic_size_and_rate
from streamlog.tools.console.visit import PageHandlers, PageVisit

FORMATS: Final = {"AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}


@dataclass(slots=True)
class SubjectDetails:
    """A subject's schema format and configuration, for the subject list. Each is None if unreadable."""

    format: str | None = None
    config: SubjectConfig | None = None


async def show_subject_list(visit: PageVisit) -> Response:
    """List the subjects that the visitor may describe."""
    listed, unavailable = await _list_subjects(visit.admin)
    rows = await _subject_list_context(
        visit, visit.filter_by_search(listed, lambda each: each.subject)
    )
    return visit.page("schemas.html", **rows, unavailable=unavailable)


async def show_topic_subjects(visit: PageVisit) -> Response:
    """Show the schema subjects that belong to a topic: TOPIC-key, TOPIC-value and TOPIC-RECORD."""
    top = await topic_heading_context(visit)
    listed, unavailable = await _list_subjects(visit.admin, f"{top['topic'].name}-")
    own = [each for each in listed if _is_subject_of_topic(each.subject, top["topic"].name)]
    rows = await _subject_list_context(visit, own)
    more = await topic_size_and_rate(visit)
    return visit.page("topic_schemas.html", **top, **more, **rows, unavailable=unavailable)


async def redirect_to_schema_id(visit: PageVisit) -> Response:
    """Redirect to the page of a subject version that uses the schema with the URL's `id`.

    Subjects that belong to the URL's `topic` are preferred.
    """
    schema_id = visit.query.number("id", 1, ID_AND_VERSION_MAX)
    if schema_id is None:
        raise ValueError("the address lacks the id of a schema")
    uses = await visit.admin.list_schema_uses(schema_id, include_deleted=True)
    use = min(
        uses, key=lambda u: (not _is_subject_of_topic(u.subject, visit.query["topic"]), u.deleted)
    )
    return RedirectResponse(visit.url("/subject", subject=use.subject, version=use.version), 303)


async def show_subject(visit: PageVisit) -> Response:
    """Show a subject's versions, and the schema of the query's `version` or the latest one."""
    top = await _subject_heading_context(visit)
    number = visit.query.number("version", 1, ID_AND_VERSION_MAX) or top["latest"].version
    shown = None
    refusal = None
    lines = []
    async with visit.acquire_read_slot():
        try:
            shown = await _fetch_version(visit, number)
            lines = await asyncio.to_thread(schema_text.schema_lines, shown.schema)
        except PermissionDenied as error:
            refusal = error
        return await _render_in_thread(
            visit,
            "subject_schema.html",
            **top,
            number=number,
            shown=shown,
            refusal=refusal,
            lines=lines,
            paged=visit.paged(top["versions"][::-1]),
        )


async def compare_versions(visit: PageVisit) -> Response:
    """Show what changed from the version `old` to `new`. The default is the latest change."""
    top = await _subject_heading_context(visit)
    new = visit.query.number("new", 1, ID_AND_VERSION_MAX) or top["latest"].version
    earlier = [each.version for each in top["versions"] if each.version < new]
    old = visit.query.number("old", 1, ID_AND_VERSION_MAX) or max(earlier, default=new)
    async with visit.acquire_read_slot():
        schemas = [(await _fetch_version(visit, number)).schema for number in (old, new)]
        lines = await asyncio.to_thread(
            lambda: schema_text.diff_lines(*map(schema_text.lines_with_references, schemas))
        )
        return await _render_in_thread(
            visit, "subject_changes.html", **top, old=old, new=new, schemas=schemas, lines=lines
        )


async def _list_subjects(admin: Admin, prefix: str = "") -> tuple[list[SubjectVersion], str]:
    """Return the subjects and "", or no subjects and the reason why the cluster has no registry."""
    try:
        return await admin.list_subjects(prefix), ""
    except ClientError as error:
        if error.reason == Reason.UNSUPPORTED_VERSION.name:
            return [], error.message
        if error.code == UNIMPLEMENTED:
            return [], "its nodes run a release that has no schema registry"
        raise


def _is_subject_of_topic(subject: str, topic: str) -> bool:
    """Return whether a subject is TOPIC-key, TOPIC-value or TOPIC-RECORD, with no hyphen in RECORD."""
    return subject.rpartition("-")[0] == topic


async def _subject_list_context(
    visit: PageVisit, listed: Sequence[SubjectVersion]
) -> dict[str, Any]:
    subjects = visit.paged(listed)

    async def describe_all() -> dict[str, SubjectDetails]:
        pending = iter(subjects.rows)
        found = {each.subject: SubjectDetails() for each in subjects.rows}

        async def describe() -> None:
            for each in pending:
                with suppress(ClientError):  # Listing needs DESCRIBE, but the format needs READ.
                    found[each.subject].config = await visit.admin.get_subject_config(each.subject)
                    latest = await visit.admin.get_subject_version(each.subject, each.version)
                    found[each.subject].format = FORMATS[latest.schema.schema_type]

        await asyncio.gather(*(describe() for _ in range(DESCRIBED_AT_ONCE)))
        return found

    details = await visit.survey(("subjects", *subjects.rows), describe_all)
    return {"subjects": subjects, "details": details.value or {}}


async def _subject_heading_context(visit: PageVisit) -> dict[str, Any]:
    """Return the template variables for the header of a subject's pages. Raises SchemaUnknown."""
    name = visit.query["subject"]
    versions = await visit.admin.list_subject_versions(name, include_deleted=True)
    return {
        "subject": name,
        "versions": versions,
        "latest": max(versions, key=lambda each: (not each.deleted, each.version)),
        "config": await visit.admin.get_subject_config(name),
    }


async def _fetch_version(visit: PageVisit, number: int) -> RegisteredSchema:
    name = visit.query["subject"]
    return await visit.admin.get_subject_version(name, number, include_deleted=True)


async def _render_in_thread(visit: PageVisit, template: str, **values: object) -> Response:
    """Render a page's template in a thread, because a schema may have thousands of lines."""
    return await asyncio.to_thread(
        visit.page, template, **values, formats=FORMATS, lines_max=schema_text.LINES_MAX
    )


PAGES: Final = {
    "/schemas": PageHandlers(show_subject_list),
    "/schema": PageHandlers(redirect_to_schema_id),
    "/subject": PageHandlers(show_subject),
    "/subject/changes": PageHandlers(compare_versions),
    "/topic/schemas": PageHandlers(show_topic_subjects),
}
