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
from streamlog.model.subjects import NUMBER_MAX
from streamlog.tools.console import schema_text
from streamlog.tools.console.cluster import DESCRIBED_AT_ONCE
from streamlog.tools.console.pages.topics import figures, heading
from streamlog.tools.console.visit import Page, Visit

FORMATS: Final = {"AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}


@dataclass(slots=True)
class Details:
    """The format and configuration of a subject, for the list of subjects. An unknown one is None."""

    format: str | None = None
    config: SubjectConfig | None = None


async def subject_list(visit: Visit) -> Response:
    """List the subjects that the visitor may describe."""
    listed, unavailable = await _subjects(visit.admin)
    rows = await _rows(visit, visit.matching(listed, lambda each: each.subject))
    return visit.page("schemas.html", **rows, unavailable=unavailable)


async def topic_subjects(visit: Visit) -> Response:
    """List the subjects that serializers name after a topic, with or without a record's name."""
    top = await heading(visit)
    listed, unavailable = await _subjects(visit.admin, f"{top['topic'].name}-")
    own = [each for each in listed if _belongs(each.subject, top["topic"].name)]
    rows = await _rows(visit, own)
    more = await figures(visit)
    return visit.page("topic_schemas.html", **top, **more, **rows, unavailable=unavailable)


async def by_id(visit: Visit) -> Response:
    """Redirect to a version that has the schema `id`. Subjects of the query's `topic` come first."""
    schema_id = visit.query.number("id", 1, NUMBER_MAX)
    if schema_id is None:
        raise ValueError("the address lacks the id of a schema")
    uses = await visit.admin.list_schema_uses(schema_id, include_deleted=True)
    use = min(uses, key=lambda u: (not _belongs(u.subject, visit.query["topic"]), u.deleted))
    return RedirectResponse(visit.url("/subject", subject=use.subject, version=use.version), 303)


async def one_subject(visit: Visit) -> Response:
    """Show a subject's versions, and the schema of the query's `version` or the latest one."""
    top = await _heading(visit)
    number = visit.query.number("version", 1, NUMBER_MAX) or top["latest"].version
    shown, refusal, lines = None, None, []
    async with visit.reading():
        try:
            shown = await _version(visit, number)
            lines = await asyncio.to_thread(schema_text.laid_out, shown.schema)
        except PermissionDenied as error:
            refusal = error
        return await _large_page(
            visit,
            "subject_schema.html",
            **top,
            number=number,
            shown=shown,
            refusal=refusal,
            lines=lines,
            paged=visit.paged(top["versions"][::-1]),
        )


async def compare(visit: Visit) -> Response:
    """Show what changed from the version `old` to `new`. The default is the latest change."""
    top = await _heading(visit)
    new = visit.query.number("new", 1, NUMBER_MAX) or top["latest"].version
    earlier = [each.version for each in top["versions"] if each.version < new]
    old = visit.query.number("old", 1, NUMBER_MAX) or max(earlier, default=new)
    async with visit.reading():
        schemas = [(await _version(visit, number)).schema for number in (old, new)]
        lines = await asyncio.to_thread(
            lambda: schema_text.changes(*map(schema_text.with_references, schemas))
        )
        return await _large_page(
            visit, "subject_changes.html", **top, old=old, new=new, schemas=schemas, lines=lines
        )


async def _subjects(admin: Admin, prefix: str = "") -> tuple[list[SubjectVersion], str]:
    """Return the subjects, or the reason why this cluster cannot have any."""
    try:
        return await admin.list_subjects(prefix), ""
    except ClientError as error:
        if error.reason == Reason.UNSUPPORTED_VERSION.name:
            return [], error.message
        if error.code == UNIMPLEMENTED:
            return [], "its nodes run a release that has no schema registry"
        raise


def _belongs(subject: str, topic: str) -> bool:
    """Return whether a subject is TOPIC-key, TOPIC-value or TOPIC-RECORD, with no hyphen in RECORD."""
    return subject.rpartition("-")[0] == topic


async def _rows(visit: Visit, listed: Sequence[SubjectVersion]) -> dict[str, Any]:
    subjects = visit.paged(listed)

    async def describe_all() -> dict[str, Details]:
        pending, found = iter(subjects.rows), {each.subject: Details() for each in subjects.rows}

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


async def _heading(visit: Visit) -> dict[str, Any]:
    """Return the values for the heading that the pages of a subject share. Raises SchemaUnknown."""
    name = visit.query["subject"]
    versions = await visit.admin.list_subject_versions(name, include_deleted=True)
    return {
        "subject": name,
        "versions": versions,
        "latest": max(versions, key=lambda each: (not each.deleted, each.version)),
        "config": await visit.admin.get_subject_config(name),
    }


async def _version(visit: Visit, number: int) -> RegisteredSchema:
    name = visit.query["subject"]
    return await visit.admin.get_subject_version(name, number, include_deleted=True)


async def _large_page(visit: Visit, template: str, **values: object) -> Response:
    """Render in a thread, because a schema may have thousands of lines."""
    return await asyncio.to_thread(
        visit.page, template, **values, formats=FORMATS, lines_max=schema_text.LINES_MAX
    )


PAGES: Final = {
    "/schemas": Page(subject_list),
    "/schema": Page(by_id),
    "/subject": Page(one_subject),
    "/subject/changes": Page(compare),
    "/topic/schemas": Page(topic_subjects),
}
