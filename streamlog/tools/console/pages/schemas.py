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


async def show_subject_list(page_request: PageVisit) -> Response:
    """List the subjects that the visitor may describe."""
    subject_versions, unavailable_reason = await _list_subjects(page_request.admin)
    list_context = await _subject_list_context(
        page_request,
        page_request.filter_by_search(
            subject_versions, lambda subject_version: subject_version.subject
        ),
    )
    return page_request.page("schemas.html", **list_context, unavailable=unavailable_reason)


async def show_topic_subjects(page_request: PageVisit) -> Response:
    """Show the schema subjects that belong to a topic: TOPIC-key, TOPIC-value and TOPIC-RECORD."""
    heading_context = await topic_heading_context(page_request)
    subject_versions, unavailable_reason = await _list_subjects(
        page_request.admin, f"{heading_context['topic'].name}-"
    )
    topic_subjects = [
        subject_version
        for subject_version in subject_versions
        if _is_subject_of_topic(subject_version.subject, heading_context["topic"].name)
    ]
    list_context = await _subject_list_context(page_request, topic_subjects)
    usage_context = await topic_size_and_rate(page_request)
    return page_request.page(
        "topic_schemas.html",
        **heading_context,
        **usage_context,
        **list_context,
        unavailable=unavailable_reason,
    )


async def redirect_to_schema_id(page_request: PageVisit) -> Response:
    """Redirect to the page of a subject version that uses the schema with the URL's `id`.

    Subjects that belong to the URL's `topic` are preferred.
    """
    schema_id = page_request.query.number("id", 1, ID_AND_VERSION_MAX)
    if schema_id is None:
        raise ValueError("the address lacks the id of a schema")
    uses = await page_request.admin.list_schema_uses(schema_id, include_deleted=True)
    best_use = min(
        uses,
        key=lambda schema_use: (
            not _is_subject_of_topic(schema_use.subject, page_request.query["topic"]),
            schema_use.deleted,
        ),
    )
    return RedirectResponse(
        page_request.url("/subject", subject=best_use.subject, version=best_use.version), 303
    )


async def show_subject(page_request: PageVisit) -> Response:
    """Show a subject's versions, and the schema of the query's `version` or the latest one."""
    heading_context = await _subject_heading_context(page_request)
    version_number = (
        page_request.query.number("version", 1, ID_AND_VERSION_MAX)
        or heading_context["latest"].version
    )
    registered_schema = None
    permission_error = None
    lines = []
    async with page_request.acquire_read_slot():
        try:
            registered_schema = await _fetch_version(page_request, version_number)
            lines = await asyncio.to_thread(schema_text.schema_lines, registered_schema.schema)
        except PermissionDenied as error:
            permission_error = error
        return await _render_in_thread(
            page_request,
            "subject_schema.html",
            **heading_context,
            number=version_number,
            shown=registered_schema,
            refusal=permission_error,
            lines=lines,
            paged=page_request.paged(heading_context["versions"][::-1]),
        )


async def compare_versions(page_request: PageVisit) -> Response:
    """Show the differences between two versions of a subject's schema.

    The URL's parameters "old" and "new" choose the versions. By default, the latest version is compared
    with the one before it.
    """
    heading_context = await _subject_heading_context(page_request)
    new_version = (
        page_request.query.number("new", 1, ID_AND_VERSION_MAX) or heading_context["latest"].version
    )
    earlier_versions = [
        subject_version.version
        for subject_version in heading_context["versions"]
        if subject_version.version < new_version
    ]
    old_version = page_request.query.number("old", 1, ID_AND_VERSION_MAX) or max(
        earlier_versions, default=new_version
    )
    async with page_request.acquire_read_slot():
        schemas = [
            (await _fetch_version(page_request, version_number)).schema
            for version_number in (old_version, new_version)
        ]
        lines = await asyncio.to_thread(
            lambda: schema_text.diff_lines(*map(schema_text.lines_with_references, schemas))
        )
        return await _render_in_thread(
            page_request,
            "subject_changes.html",
            **heading_context,
            old=old_version,
            new=new_version,
            schemas=schemas,
            lines=lines,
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
    page_request: PageVisit, subject_versions: Sequence[SubjectVersion]
) -> dict[str, Any]:
    subjects = page_request.paged(subject_versions)

    async def describe_all() -> dict[str, SubjectDetails]:
        pending_subjects = iter(subjects.rows)
        details_by_subject = {row.subject: SubjectDetails() for row in subjects.rows}

        async def describe() -> None:
            for row in pending_subjects:
                with suppress(ClientError):  # Listing needs DESCRIBE, but the format needs READ.
                    details_by_subject[
                        row.subject
                    ].config = await page_request.admin.get_subject_config(row.subject)
                    latest_schema = await page_request.admin.get_subject_version(
                        row.subject, row.version
                    )
                    details_by_subject[row.subject].format = FORMATS[
                        latest_schema.schema.schema_type
                    ]

        await asyncio.gather(*(describe() for _ in range(DESCRIBED_AT_ONCE)))
        return details_by_subject

    details_query = await page_request.survey(("subjects", *subjects.rows), describe_all)
    return {"subjects": subjects, "details": details_query.value or {}}


async def _subject_heading_context(page_request: PageVisit) -> dict[str, Any]:
    """Return the template variables for the header of a subject's pages. Raises SchemaUnknown."""
    name = page_request.query["subject"]
    versions = await page_request.admin.list_subject_versions(name, include_deleted=True)
    return {
        "subject": name,
        "versions": versions,
        "latest": max(
            versions,
            key=lambda subject_version: (not subject_version.deleted, subject_version.version),
        ),
        "config": await page_request.admin.get_subject_config(name),
    }


async def _fetch_version(page_request: PageVisit, version_number: int) -> RegisteredSchema:
    name = page_request.query["subject"]
    return await page_request.admin.get_subject_version(name, version_number, include_deleted=True)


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
