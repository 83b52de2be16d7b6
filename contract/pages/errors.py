"""Renders `docs/reference/errors.md` from the table of reasons."""

from __future__ import annotations

from streamlog.model import errors
from streamlog.model.errors import Reason

CODE_NAMES = {
    getattr(errors, name): name
    for name in (
        "INVALID_ARGUMENT",
        "DEADLINE_EXCEEDED",
        "NOT_FOUND",
        "ALREADY_EXISTS",
        "PERMISSION_DENIED",
        "RESOURCE_EXHAUSTED",
        "FAILED_PRECONDITION",
        "ABORTED",
        "OUT_OF_RANGE",
        "UNIMPLEMENTED",
        "INTERNAL",
        "UNAVAILABLE",
        "DATA_LOSS",
        "UNAUTHENTICATED",
    )
}
"""The names of the gRPC status codes that reasons use, by number."""

_HEAD = """# Errors
<!-- This page is generated from streamlog/model/errors.py. -->

Every error that a node returns has a **reason**, such as NOT_LEADER. This page says what each reason means and what to do about it.
Reasons are stable, so programs should decide by the reason. Messages are meant for people, and may change.

The Python client handles leader changes and most retries itself. Advice about resending batches or refreshing metadata is
meant for programs that use the gRPC API directly. [Errors on the wire](#errors-on-the-wire) describes the format for them.

The table has these columns:

- **status** is the gRPC status code.
- **retry** says whether the same request may succeed later. Wait for `retry_after_ms` if the error has it, and otherwise back off.
- **effect** is "none" if the request certainly changed nothing. It is "perhaps" if the error is *indefinite*, which means that the
  request may have taken effect anyway.
"""

_ON_THE_WIRE = """## Errors on the wire
Inside a stream, an error arrives as a `streamlog.v1.Error` message. A call that fails as a whole ends with the reason's status code.
Its trailer `grpc-status-details-bin` holds a `google.rpc.Status` with these details:

- An `ErrorInfo` has the domain `streamlog`, the reason and the metadata. An error may carry any of the metadata keys that are listed for its reason.
- A `RetryInfo` is present if the node asks for a pause.

A reason that you do not know comes from a newer release. Decide by its status code and its `retriable` flag.
Only UNSUPPORTED_VERSION is fatal for a connection. Any other error affects only its own request or call.

A failed call without an `ErrorInfo` comes from gRPC itself:

| status | cause | what to do |
|---|---|---|
| UNAVAILABLE or CANCELLED | There is no connection, or it broke. | Retry. The request may have taken effect. |
| DEADLINE_EXCEEDED | The client's own deadline passed. | Retry. The request may have taken effect. |
| UNIMPLEMENTED | The node does not know the method. | Do not retry. |
| RESOURCE_EXHAUSTED | The node has too many concurrent calls. | Retry with backoff. |
| RESOURCE_EXHAUSTED, with two sizes in the text | A message is too large for its receiver. | Do not resend it unchanged. See [the limits](protocol.md#limits). |
"""


def render() -> str:
    """Return the page as Markdown."""
    return "\n".join([_HEAD, _table(), *map(_section, Reason), _ON_THE_WIRE])


def _table() -> str:
    rows = [
        f"| [{reason.name}](#{reason.name.lower()}) | {CODE_NAMES[info.code]} ({info.code}) |"
        f" {'yes' if info.retriable else 'no'} | {'perhaps' if info.indefinite else 'none'} |"
        for reason in Reason
        for info in (reason.info,)
    ]
    return "\n".join(["| reason | status | retry | effect |", "|---|---|---|---|", *rows, ""])


def _section(reason: Reason) -> str:
    info = reason.info
    lines = [f"## {reason.name}", info.documentation, "", f"*What to do:* {info.advice}"]
    if info.metadata:
        keys = ", ".join(f"`{key}`" for key in info.metadata)
        lines += ["", f"*Metadata:* {keys}."]
    return "\n".join([*lines, ""])
