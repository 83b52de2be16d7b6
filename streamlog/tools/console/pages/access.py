"""The pages for users, roles, API keys, quotas and ACLs, and for checking a user's permissions."""

from __future__ import annotations

import csv
from collections import defaultdict
from typing import Final

from starlette.responses import Response

from streamlog.client import AccessChange, Acl, ApiKey, Operation, ResourceType, RoleMember, User
from streamlog.model.access.entries import ANY, AccessEntry, Quota, describe_resource
from streamlog.tools.console.visit import PageHandlers, PageVisit, RequestFields


async def show_user_list(page_request: PageVisit) -> Response:
    """Show the users. OpenID users and the wildcard user `*` appear if they have a role or a quota."""
    entries_by_user: dict[str, dict[str, list[AccessEntry]]] = defaultdict(
        lambda: defaultdict(list)
    )
    for entry in await page_request.admin.describe_access():
        if isinstance(entry, User | RoleMember | ApiKey | Quota):
            name = entry.name if isinstance(entry, User) else entry.user
            entries_by_user[name][type(entry).__name__].append(entry)
    matching_users = page_request.filter_by_search(
        sorted(entries_by_user.items()), lambda user_and_entries: user_and_entries[0]
    )
    return page_request.page("users.html", users=page_request.paged(matching_users))


async def show_acl_list(page_request: PageVisit) -> Response:
    """Show the ACLs. If the URL names a `user`, also show what that user may do with one resource."""
    query = page_request.query
    acls = [entry for entry in await page_request.admin.describe_access() if isinstance(entry, Acl)]
    decisions = None
    if query["user"]:
        name = query["name"].strip() or ANY
        decisions = await page_request.admin.check_access(
            _parse_resource_type(query), name, user=query["user"].strip()
        )
    return page_request.page(
        "acls.html",
        acls=page_request.paged(
            page_request.filter_by_search(sorted(acls, key=lambda acl: acl.principal), str)
        ),
        decisions=decisions,
        operations=list(Operation),
        resource_text=describe_resource,
    )


async def create_user(visit: PageVisit) -> Response:
    """Create a user with a password and roles."""
    form = visit.form
    # A role may have spaces, and commas if it is quoted, as the name of an LDAP group must be.
    try:
        (role_fields,) = csv.reader([form["roles"]], skipinitialspace=True)
    except csv.Error as error:
        raise ValueError(f"roles is not a list of names separated by commas: {error}") from None
    roles = [role.strip() for role in role_fields if role.strip()]
    change = await visit.admin.create_user(form["name"].strip(), form["password"], roles=roles)
    return _redirect_with_summary(visit, change)


async def add_role(page_request: PageVisit) -> Response:
    """Give a role to a user."""
    member = RoleMember(page_request.form["role"].strip(), page_request.form["member"].strip())
    return _redirect_with_summary(page_request, await page_request.admin.alter_access(put=[member]))


async def add_acl(page_request: PageVisit) -> Response:
    """Add an ACL. A name that ends with * is a prefix, and an empty name matches all resources."""
    form = page_request.form
    if (operation := Operation.__members__.get(form["operation"])) is None:
        raise ValueError(f"operation must be one of {', '.join(Operation.__members__)}")
    name = form["name"].strip() or ANY
    is_prefixed = name != ANY and name.endswith(ANY)
    acl = Acl(
        form["principal"].strip(),
        operation,
        _parse_resource_type(form),
        name[:-1] if is_prefixed else name,
        is_prefixed,
        deny=form["effect"] == "deny",
    )
    return _redirect_with_summary(page_request, await page_request.admin.alter_access(put=[acl]))


async def remove_access_entry(page_request: PageVisit) -> Response:
    """Delete the user, role membership, API key, quota or ACL that the form names.

    The node refuses a deletion that would lock the visitor out.
    """
    key = page_request.form["entry"]
    matching_entries = [
        entry for entry in await page_request.admin.describe_access() if entry.key == key
    ]
    if not matching_entries:
        raise ValueError(f"there is no {key} any more")
    entries_to_remove = [
        User(entry.name) if isinstance(entry, User) else entry for entry in matching_entries
    ]
    return _redirect_with_summary(
        page_request, await page_request.admin.alter_access(remove=entries_to_remove)
    )


def _parse_resource_type(fields: RequestFields) -> ResourceType:
    if (resource_type := ResourceType.__members__.get(fields["type"])) is None:
        raise ValueError(f"type must be one of {', '.join(ResourceType.__members__)}")
    return resource_type


def _redirect_with_summary(page_request: PageVisit, change: AccessChange) -> Response:
    """Redirect back to the current page, with a message that lists what was added and removed."""
    sentences = [
        f"{verb}: {'; '.join(map(str, entries))}."
        for verb, entries in (
            ("Added", change.added),
            ("Removed", change.removed),
            ("Warning", change.warnings),
            ("Not yet confirmed by nodes", change.unconfirmed_node_ids),
        )
        if entries
    ]
    return page_request.redirect_with_message(
        " ".join(sentences) or "Nothing was changed.", page_request.path
    )


PAGES: Final = {
    "/users": PageHandlers(
        show_user_list, {"create": create_user, "role": add_role, "remove": remove_access_entry}
    ),
    "/users/acls": PageHandlers(show_acl_list, {"add": add_acl, "remove": remove_access_entry}),
}
