"""Converts between Pub/Sub's resource names and the names of topics and queues.

In the gateway's own project, `projects/P/topics/ID` is the topic `ID`. In other projects, and for ids
that the cluster does not allow, it is `pubsub.P.ID`. That form writes special characters as `_2B`.

Invariant: no two resources have the same name in the cluster.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

from streamlog.gateways.pubsub.api import PubSubError, invalid_argument

ResourceKind = Literal["topics", "subscriptions"]
_PROJECT_PATTERN: Final = "projects/([A-Za-z0-9_.:-]{1,100})"
_RESOURCE_ID_PATTERN: Final = "[A-Za-z0-9][A-Za-z0-9_.~+%-]*"
_NAME_LENGTH_MAX_BY_KIND: Final = {"topics": 249, "subscriptions": 200}


@dataclass(frozen=True, slots=True)
class PubSubNames:
    """Maps Pub/Sub resource names to topics and queues and back, given the gateway's default project."""

    project: str

    def to_cluster_name(
        self, kind: ResourceKind, resource_name: str, *, is_new: bool = False
    ) -> str:
        """Convert a Pub/Sub resource name to the name of its topic or queue. Raises PubSubError.

        Google's stricter naming rules apply only with `is_new`, so that existing topics remain reachable.
        """
        match = re.fullmatch(
            f"{_PROJECT_PATTERN}/{kind}/({_RESOURCE_ID_PATTERN})", resource_name[:1_000]
        )
        if not match or (is_new and not re.match("(?!goog)[A-Za-z]..", match[2])):
            raise invalid_argument(
                f"The name {resource_name[:300]!r} is invalid. Use projects/PROJECT/{kind}/ID, where ID has"
                " at least 3 letters, digits or characters of -_.~+%, starts with a letter, and"
                " does not start with 'goog'."
            )
        project, name = match.groups()
        if project != self.project or re.search(r"^pubsub\.|[~+%]", name):
            name = f"pubsub.{_escape(project, '.:')}.{_escape(name, '~+%')}"
        if len(name) > _NAME_LENGTH_MAX_BY_KIND[kind]:
            raise invalid_argument(
                f"The name {resource_name[:300]!r} is too long. It takes {len(name)} characters in the"
                f" cluster, which allows {_NAME_LENGTH_MAX_BY_KIND[kind]}."
            )
        return name

    def to_resource_name(self, kind: ResourceKind, stored_name: str) -> str:
        """Return the Pub/Sub resource name of a topic or queue, or "" if Pub/Sub cannot name it."""
        project = self.project
        name = stored_name
        if match := re.fullmatch(r"pubsub\.([^.]+)\.(.+)", stored_name):
            project, name = map(_unescape, match.groups())
        resource_name = f"projects/{project}/{kind}/{name}"
        try:
            return resource_name if self.to_cluster_name(kind, resource_name) == stored_name else ""
        except PubSubError:
            return ""

    def resource_names_in(
        self, project: str, kind: ResourceKind, stored_names: Iterable[str]
    ) -> list[str]:
        """Return the Pub/Sub names of those topics or queues in `stored_names` that belong to a project.

        `project` has the form "projects/ID". Raises PubSubError if it is invalid.
        """
        if not re.fullmatch(_PROJECT_PATTERN, project):
            raise invalid_argument(
                f"The project {project[:300]!r} is invalid. Use projects/PROJECT."
            )
        resource_names = (self.to_resource_name(kind, stored_name) for stored_name in stored_names)
        return [
            resource_name
            for resource_name in resource_names
            if resource_name.startswith(f"{project}/")
        ]


def _escape(text: str, special_characters: str) -> str:
    return re.sub(
        f"[{special_characters}]|_(?=[0-9A-F]{{2}})", lambda match: f"_{ord(match[0]):02X}", text
    )


def _unescape(text: str) -> str:
    return re.sub("_([0-9A-F]{2})", lambda match: chr(int(match[1], 16)), text)
