"""The pages for users, roles, API keys, quotas and ACLs, and for checking a user's permissions."""

from __future__ import annotations

import csv
from collections import defaultdict
from typing import Final

from starlette.responses import Response

from streamlog.client import AccessChange, Acl, ApiKey, Operation, ResourceType, RoleMember, User
from streamlog.model.access.entries import ANY, AccessEntry, Quota, describe_resource
from streamlog.tools.console.visit import PageHandlers, PageVisit, RequestFields


async def show_user_list(visit: PageVisit) -> Response:
    """Show the users. OpenID users and the wildcard user `*` appear if they have a role or a quota."""
    by_user: dict[str, dict[str, list[AccessEntry]]] = defaultdict(lambda: defaultdict(list))
    for entry in await visit.admin.describe_access():
        if isinstance(entry, User | RoleMember | ApiKey | Quota):
            name = entry.name if isinstance(entry, User) else entry.user
            by_user[name][type(entry).__name__].append(entry)
    found = visit.filter_by_search(sorted(by_user.items()), lambda each: each[0])
    return visit.page("users.html", users=visit.paged(found))


async def show_acl_list(visit: PageVisit) -> Response:
    """Show the ACLs. If the URL names a `user`, also show what that user may do with one resource."""
    query = visit.query
    entries = [each for each in await visit.admin.describe_access() if isinstance(each, Acl)]
    decisions = None
    if query["user"]:
        name = query["name"].strip() or ANY
        decisions = await visit.admin.check_access(
            _parse_resource_type(query), name, user=query["user"].strip()
        )
    return visit.page(
        "acls.html",
        acls=visit.paged(
            visit.filter_by_search(sorted(entries, key=lambda acl: acl.principal), str)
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
        (typed,) = csv.reader([form["roles"]], skipinitialspace=True)
    except csv.Error as error:
        raise ValueError(f"roles is not a list of names separated by commas: {error}") from None
    roles = [role.strip() for role in typed if role.strip()]
    change = await visit.admin.create_user(form["name"].strip(), form["password"], roles=roles)
    return _redirect_with_summary(visit, change)


async def add_role(visit: PageVisit) -> Response:
    """Give a role to a user."""
    member = RoleMember(visit.form["role"].strip(), visit.form["member"].strip())
    return _redirect_with_summary(visit, await visit.admin.alter_access(put=[member]))


async def add_acl(visit: PageVisit) -> Response:
    """Add an ACL. A name that ends with * is a prefix, and an empty name matches all resources."""
    form = visit.form
    if (operation := Operation.__members__.get(form["operation"])) is None:
        raise ValueError(f"operation must be one of {', '.join(Operation.__members__)}")
    name = form["name"].strip() or ANY
    prefixed = name != ANY and name.endswith(ANY)
    acl = Acl(
        form["principal"].strip(),
        operation,
        _parse_resource_type(form),
        name[:-1] if prefixed else name,
        prefixed,
        deny=form["effect"] == "deny",
    )
    return _redirect_with_summary(visit, await visit.admin.alter_access(put=[acl]))


async def remove_access_entry(visit: PageVisit) -> Response:
    """Delete the user, role membership, API key, quota or ACL that the form names.

    The node refuses a deletion that would lock the visitor out.
    """
    key = visit.form["entry"]
    found = [each for each in await visit.admin.describe_access() if each.key == key]
    if not found:
        raise ValueError(f"there is no {key} any more")
    bare = [User(each.name) if isinstance(each, User) else each for each in found]
    return _redirect_with_summary(visit, await visit.admin.alter_access(remove=bare))


def _parse_resource_type(fields: RequestFields) -> ResourceType:
    if (kind := ResourceType.__members__.get(fields["type"])) is None:
        raise ValueError(f"type must be one of {', '.join(ResourceType.__members__)}")
    return kind


def _redirect_with_summary(visit: PageVisit, change: AccessChange) -> Response:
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
    return visit.redirect_with_message(" ".join(sentences) or "Nothing was changed.", visit.path)


PAGES: Final = {
    "/users": PageHandlers(
        show_user_list, {"create": create_user, "role": add_role, "remove": remove_access_entry}
    ),
    "/users/acls": PageHandlers(show_acl_list, {"add": add_acl, "remove": remove_access_entry}),
}
