"""Connects commands to a cluster, runs them, and turns client errors into messages."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import re
import signal
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Final, NoReturn, TypeVar

import typer

from streamlog.cli import security
from streamlog.cli.completion import complete_profiles
from streamlog.cli.names import groups_of, hint, queues_of, topics_of
from streamlog.cli.output import note
from streamlog.cli.target import BOOTSTRAP_VARIABLE, DEFAULT, Target, resolve_target
from streamlog.model.access.client_options import MEANINGS
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.client_events import EventNotes

if TYPE_CHECKING:
    from streamlog.client import Admin, Client, ClientError
    from streamlog.client.connections.cluster_metadata import CallPolicy

ResultT = TypeVar("ResultT")

CONNECT_TIMEOUT_S: Final = 5.0
PATIENCE_MS: Final = 10_000
"""How long a command retries, for example during an election. It is short because a user is
waiting.
"""
SUGGESTION_TIMEOUT_S: Final = 2.0

Bootstrap = Annotated[
    str | None,
    typer.Option(
        "--bootstrap",
        "-b",
        metavar="ADDRESSES",
        help="host:port of one or more nodes, separated by commas. Default: "
        f"{BOOTSTRAP_VARIABLE}, then the profile's addresses, then {DEFAULT}.",
    ),
]
CONNECTION_OPTIONS: Final = {
    "bootstrap": Bootstrap,
    "profile": Annotated[
        str | None,
        typer.Option(
            "--profile",
            metavar="NAME",
            help="The profile to use. Default: STREAMLOG_PROFILE, then the current profile. "
            "The TLS and login options of 'streamlog profile create' also work here.",
            autocompletion=complete_profiles,
        ),
    ],
    **{key: Annotated[str | None, security.option(key, hidden=True)] for key in MEANINGS},
    "tls": Annotated[bool | None, security.option("tls", hidden=True)],
    "node_certs_dir": Annotated[
        str | None,
        typer.Option(
            "--node-certs-dir",
            metavar="DIR",
            envvar="STREAMLOG_NODE_CERTS_DIR",
            help="Connect as a node, using its certs.dir. This uses the port for nodes and "
            "needs no login.",
            hidden=True,
        ),
    ],
}
_LOGIN: Final = Annotated[str | None, security.option("user", "--login", hidden=True)]
"""The option that replaces `--user` in a command that has a `--user` of its own."""


def on_cluster(handler: Callable[..., Any]) -> Callable[..., None]:
    """Wrap a command so that it gets the connection options, such as `--bootstrap` and `--profile`.

    Typer sees these options in place of the command's `target` and `admin` parameters. `target`
    receives the selected cluster, and `admin` receives an `Admin` for it. A command that takes `admin`
    must be a coroutine function.
    """
    parameters = inspect.signature(handler, eval_str=True, locals={"Admin": None}).parameters
    options: dict[str, Any] = dict(CONNECTION_OPTIONS)
    if "user" in parameters:
        del options["user"]
        options["login"] = _LOGIN

    def wrapped(**values: Any) -> None:
        given = {name: values.pop(name) for name in options}
        given.setdefault("user", given.get("login"))
        target = resolve_target(given["bootstrap"], given["profile"], os.environ)
        if target.note:
            typer.echo(f"note: {target.note}", err=True)
        target = target.secured(given, os.environ, ask=True)
        if "target" in parameters:
            values["target"] = target
        if "admin" in parameters:
            run(_administer(handler, target, values), target, reach=False)
        else:
            handler(**values)

    wrapped.__doc__ = handler.__doc__
    wrapped.__signature__ = inspect.Signature(  # type: ignore[attr-defined]
        [
            *(each for name, each in parameters.items() if name not in {"admin", "target"}),
            *(
                inspect.Parameter(
                    name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation
                )
                for name, annotation in options.items()
            ),
        ]
    )
    return wrapped


class _UnreachableAdmin:
    """Stands in for the `Admin` of an unreachable cluster, and raises the failure on first use.

    This lets a command report a usage error before it reports the connection error.
    """

    def __init__(self, failure: CommandFailed) -> None:
        self._failure = failure

    def __getattr__(self, name: str) -> NoReturn:
        raise self._failure


async def _administer(
    handler: Callable[..., Coroutine[Any, Any, None]], target: Target, values: dict[str, Any]
) -> None:
    try:
        await _reach(target)
    except CommandFailed as failure:
        await handler(admin=_UnreachableAdmin(failure), **values)
        return
    async with admin_of(target) as admin:
        await handler(admin=admin, **values)


def policy() -> CallPolicy:
    """Return the timeouts that commands use."""
    from streamlog.client.connections.cluster_metadata import CallPolicy

    return CallPolicy(request_timeout_ms=PATIENCE_MS, total_timeout_ms=PATIENCE_MS)


def admin_of(target: Target) -> Admin:
    """Return an `Admin` for the cluster, with the timeouts of a command."""
    from streamlog.client import Admin

    return Admin(**target.connection(), policy=policy())


def client_of(target: Target, **changes: Any) -> Client:
    """Return a client with the timeouts of a command. `changes` override fields of its policy."""
    from streamlog.client import Client

    return Client(**target.connection(), policy=replace(policy(), **changes))


def run(
    work: Coroutine[Any, Any, ResultT],
    target: Target,
    *,
    reach: bool = True,
    missing_topic: str = "",
) -> ResultT:
    """Run a command's coroutine, and turn its errors into CommandFailed.

    With `reach`, first check that some node accepts connections. `missing_topic` is advice that
    is added to the error about an unknown topic.
    """
    try:
        return _run(work, target, reach, missing_topic)
    finally:
        work.close()  # Ctrl-C may have arrived before the coroutine started.


_CLIENT_EVENTS: Final = EventNotes(note, "reading_awaits_transaction", "fetch_keeps_failing")
"""The log handler that prints a note when reading waits for a transaction or fetches keep failing.

Commands print their own messages about the client's other log events.
"""


def _run(
    work: Coroutine[Any, Any, ResultT], target: Target, reach: bool, missing_topic: str
) -> ResultT:
    from streamlog.client import ClientError, GroupUnknown, QueueUnknown, TopicUnknown
    from streamlog.client.connections.process import on_loop_error

    logging.getLogger("streamlog.client").addHandler(_CLIENT_EVENTS)

    terminated = False

    async def main() -> ResultT:
        # A command may run several event loops in turn, and each needs these handlers.
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        loop.set_exception_handler(on_loop_error)

        def terminate() -> None:
            """Cancel the work gracefully, as Ctrl-C does. A second SIGTERM ends the process."""
            nonlocal terminated
            terminated = True
            loop.remove_signal_handler(signal.SIGTERM)
            if task is not None:
                task.cancel()

        loop.add_signal_handler(signal.SIGTERM, terminate)
        if reach:
            await _reach(target)
        try:
            return await work
        except TopicUnknown as error:
            message = f"{error}{await _suggestion('topic', error, target)}"
            if missing_topic and "topic create" not in message:
                message += f"{'' if message.endswith('?') else ';'} {missing_topic}"
            raise CommandFailed(message) from error
        except QueueUnknown as error:
            raise CommandFailed(f"{error}{await _suggestion('queue', error, target)}") from error
        except GroupUnknown as error:
            suggestion = await _suggestion("group", error, target)
            raise CommandFailed(f"there is no group {_named(error)!r}{suggestion}") from error

    try:
        return asyncio.run(main())
    except asyncio.CancelledError:
        if terminated:  # The signal's default action is back in place.
            signal.raise_signal(signal.SIGTERM)
        raise
    except ClientError as error:
        raise _failure_of(error, target) from error
    except ValueError as error:
        raise CommandFailed(security.with_flags(str(error)), EXIT_USAGE) from error


def _failure_of(error: ClientError, target: Target) -> CommandFailed:
    """Convert a client error to CommandFailed, with advice if the cluster is at fault."""
    from streamlog.client import ConnectionLost, TlsFailed
    from streamlog.model.errors import DEADLINE_EXCEEDED, Reason

    if error.reason == Reason.LEADER_NOT_AVAILABLE.name:
        return CommandFailed(
            f"{error}, for {PATIENCE_MS // 1_000} s; a majority of a partition's nodes "
            "must be running ('streamlog cluster partitions --leaderless' lists the "
            "partitions, and 'streamlog cluster status' shows which nodes are down)"
        )
    if error.reason == Reason.AUTHENTICATION_REQUIRED.name:
        return CommandFailed(
            f"{error.reason}: the cluster at {target.bootstrap} requires a login; give "
            "--user and --password-file, or --token-file, or a profile that has them"
        )
    if error.reason == Reason.INVALID_CONFIG.name and {"near", "allowed"} & set(error.metadata):
        # The name or the value is wrong. A setting that needs a newer cluster has neither detail.
        return CommandFailed(str(error), EXIT_USAGE)
    if isinstance(error, TlsFailed):
        return CommandFailed(security.with_flags(str(error)))
    if not isinstance(error, ConnectionLost):
        return CommandFailed(str(error))
    if error.code == DEADLINE_EXCEEDED:
        return CommandFailed(
            f"the cluster did not answer within {PATIENCE_MS // 1_000} s; a majority of "
            "its nodes must be running ('streamlog cluster status'). The request may "
            "still take effect. 'streamlog doctor' finds other causes."
        )
    if error.indefinite:
        return CommandFailed(
            f"the connection broke before the answer came ({error}). The request may have taken "
            "effect. 'streamlog cluster status' shows which nodes are down."
        )
    return _unreachable(target, str(error))


def _named(error: ClientError) -> str:
    """Return the first quoted name in the error's message."""
    quoted = re.search("'([^']+)'", error.message)
    return "" if quoted is None else quoted[1]


async def _suggestion(kind: str, error: ClientError, target: Target) -> str:
    """Return a hint about an unknown name, or "" if the names cannot be listed."""
    from streamlog.client import ClientError

    name = _named(error)
    try:
        async with asyncio.timeout(SUGGESTION_TIMEOUT_S):
            known = await {"topic": topics_of, "group": groups_of, "queue": queues_of}[kind](target)
    except (ClientError, TimeoutError):
        return ""
    return f"; {hint(kind, name, known)}" if name and name not in known else ""


async def _reach(target: Target) -> None:
    """Fail fast if no node accepts connections, instead of waiting for the client's retries.

    Raises CommandFailed with the error of each address.
    """
    failures = []
    for address in target.addresses:
        host, _, port = address.rpartition(":")
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        except TimeoutError:
            failures.append(f"{address}: no answer within {CONNECT_TIMEOUT_S:.0f} s")
        except OSError as error:
            failures.append(f"{address}: {_why(error)}")
        else:
            writer.close()
            return
    raise _unreachable(target, "; ".join(failures))


def _why(error: OSError) -> str:
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    return error.strerror or str(error)


def _unreachable(target: Target, why: str) -> CommandFailed:
    return CommandFailed(
        f"no node answers at {target.bootstrap}, from {target.source} ({why}). Is the cluster "
        f"running? Name a node with --bootstrap, {BOOTSTRAP_VARIABLE} or a profile."
    )
