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
from streamlog.cli.names import (
    fetch_group_names,
    fetch_queue_names,
    fetch_topic_names,
    unknown_name_hint,
)
from streamlog.cli.output import print_note
from streamlog.cli.signatures import command_parameters, wrap_command
from streamlog.cli.target import BOOTSTRAP_VARIABLE, DEFAULT_ADDRESS, TargetCluster, resolve_target
from streamlog.model.access.client_options import SECURITY_OPTION_HELP
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.client_events import EventNoteHandler

if TYPE_CHECKING:
    from streamlog.client import Admin, Client, ClientError
    from streamlog.client.connections.cluster_metadata import CallPolicy

ResultT = TypeVar("ResultT")

CONNECT_TIMEOUT_S: Final = 5.0
RETRY_TIMEOUT_MS: Final = 10_000
"""How long a command retries a failed call to the cluster, for example during an election.

It is short because a user is waiting.
"""
SUGGESTION_TIMEOUT_S: Final = 2.0

BootstrapOption = Annotated[
    str | None,
    typer.Option(
        "--bootstrap",
        "-b",
        metavar="ADDRESSES",
        help="host:port of one or more nodes, separated by commas. Default: "
        f"{BOOTSTRAP_VARIABLE}, then the profile's addresses, then {DEFAULT_ADDRESS}.",
    ),
]
CONNECTION_OPTIONS: Final = {
    "bootstrap": BootstrapOption,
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
    **{
        key: Annotated[str | None, security.security_option(key, hidden=True)]
        for key in SECURITY_OPTION_HELP
    },
    "tls": Annotated[bool | None, security.security_option("tls", hidden=True)],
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
_LOGIN_OPTION: Final = Annotated[
    str | None, security.security_option("user", "--login", hidden=True)
]
"""The `--login` option, which names the user to log in as.

It takes the place of `--user` in a command whose own `--user` option means something else.
"""


def with_connection_options(handler: Callable[..., Any]) -> Callable[..., None]:
    """Wrap a command so that it gets the connection options, such as `--bootstrap` and `--profile`.

    Typer sees these options in place of the command's `target` and `admin` parameters. `target`
    receives the selected cluster, and `admin` receives an `Admin` for it. A command that takes `admin`
    must be a coroutine function.
    """
    parameters = command_parameters(handler)
    annotations_by_option: dict[str, Any] = dict(CONNECTION_OPTIONS)
    if "user" in parameters:
        del annotations_by_option["user"]
        annotations_by_option["login"] = _LOGIN_OPTION

    def run(values: dict[str, Any]) -> None:
        connection_values = {name: values.pop(name) for name in annotations_by_option}
        connection_values.setdefault("user", connection_values.get("login"))
        target = resolve_target(
            connection_values["bootstrap"], connection_values["profile"], os.environ
        )
        if target.note:
            typer.echo(f"note: {target.note}", err=True)
        target = target.with_credentials(connection_values, os.environ, ask=True)
        if "target" in parameters:
            values["target"] = target
        if "admin" in parameters:
            run_command(_call_with_admin(handler, target, values), target, reach=False)
        else:
            handler(**values)

    own_parameters = [
        parameter for name, parameter in parameters.items() if name not in {"admin", "target"}
    ]
    connection_parameters = [
        inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)
        for name, annotation in annotations_by_option.items()
    ]
    return wrap_command(handler, [*own_parameters, *connection_parameters], run)


class _UnreachableAdmin:
    """Stands in for the `Admin` of an unreachable cluster, and raises the failure on first use.

    This lets a command report a usage error before it reports the connection error.
    """

    def __init__(self, failure: CommandFailed) -> None:
        self._failure = failure

    def __getattr__(self, name: str) -> NoReturn:
        raise self._failure


async def _call_with_admin(
    handler: Callable[..., Coroutine[Any, Any, None]],
    target: TargetCluster,
    option_values: dict[str, Any],
) -> None:
    try:
        await _check_reachable(target)
    except CommandFailed as failure:
        await handler(admin=_UnreachableAdmin(failure), **option_values)
        return
    async with new_admin_client(target) as admin:
        await handler(admin=admin, **option_values)


def command_call_policy() -> CallPolicy:
    """Return the request and retry timeouts for the clients that CLI commands create."""
    from streamlog.client.connections.cluster_metadata import CallPolicy

    return CallPolicy(request_timeout_ms=RETRY_TIMEOUT_MS, total_timeout_ms=RETRY_TIMEOUT_MS)


def new_admin_client(target: TargetCluster) -> Admin:
    """Return an `Admin` for the cluster, with the timeouts of `command_call_policy`."""
    from streamlog.client import Admin

    return Admin(**target.client_arguments(), policy=command_call_policy())


def new_command_client(target: TargetCluster, **policy_overrides: Any) -> Client:
    """Return a `Client` for the cluster, with the timeouts of `command_call_policy`.

    `policy_overrides` override fields of that policy.
    """
    from streamlog.client import Client

    return Client(
        **target.client_arguments(), policy=replace(command_call_policy(), **policy_overrides)
    )


def run_command(
    work: Coroutine[Any, Any, ResultT],
    target: TargetCluster,
    *,
    reach: bool = True,
    missing_topic: str = "",
) -> ResultT:
    """Run a command's coroutine, and turn its errors into CommandFailed.

    With `reach`, first check that some node accepts connections. `missing_topic` is advice that
    is added to the error about an unknown topic.
    """
    try:
        return _run_event_loop(work, target, reach, missing_topic)
    finally:
        work.close()  # Ctrl-C may have arrived before the coroutine started.


_CLIENT_EVENT_NOTE_HANDLER: Final = EventNoteHandler(
    print_note, "reading_awaits_transaction", "fetch_keeps_failing"
)
"""The log handler that prints a note when reading waits for a transaction or fetches keep failing.

Commands print their own messages about the client's other log events.
"""


def _run_event_loop(
    command_coroutine: Coroutine[Any, Any, ResultT],
    target: TargetCluster,
    check_reachable: bool,
    missing_topic_advice: str,
) -> ResultT:
    from streamlog.client import ClientError, GroupUnknown, QueueUnknown, TopicUnknown
    from streamlog.client.connections.process import on_loop_error

    logging.getLogger("streamlog.client").addHandler(_CLIENT_EVENT_NOTE_HANDLER)

    was_terminated = False

    async def main() -> ResultT:
        # A command may run several event loops in turn, and each needs these handlers.
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        loop.set_exception_handler(on_loop_error)

        def terminate() -> None:
            """Cancel the work gracefully, as Ctrl-C does. A second SIGTERM ends the process."""
            nonlocal was_terminated
            was_terminated = True
            loop.remove_signal_handler(signal.SIGTERM)
            if task is not None:
                task.cancel()

        loop.add_signal_handler(signal.SIGTERM, terminate)
        if check_reachable:
            await _check_reachable(target)
        try:
            return await command_coroutine
        except TopicUnknown as error:
            message = f"{error}{await _suggest_similar_name('topic', error, target)}"
            if missing_topic_advice and "topic create" not in message:
                message += f"{'' if message.endswith('?') else ';'} {missing_topic_advice}"
            raise CommandFailed(message) from error
        except QueueUnknown as error:
            raise CommandFailed(
                f"{error}{await _suggest_similar_name('queue', error, target)}"
            ) from error
        except GroupUnknown as error:
            suggestion = await _suggest_similar_name("group", error, target)
            raise CommandFailed(
                f"there is no group {_first_quoted_name(error)!r}{suggestion}"
            ) from error

    try:
        return asyncio.run(main())
    except asyncio.CancelledError:
        if was_terminated:  # The signal's default action is back in place.
            signal.raise_signal(signal.SIGTERM)
        raise
    except ClientError as error:
        raise _to_command_failure(error, target) from error
    except ValueError as error:
        raise CommandFailed(
            security.replace_argument_names(str(error), target.setting_sources), EXIT_USAGE
        ) from error


def _to_command_failure(error: ClientError, target: TargetCluster) -> CommandFailed:
    """Convert a ClientError to CommandFailed, with advice for errors of login, leadership and network."""
    from streamlog.client import ConnectionLost, TlsFailed
    from streamlog.model.errors import DEADLINE_EXCEEDED, Reason

    if error.reason == Reason.LEADER_NOT_AVAILABLE.name:
        return CommandFailed(
            f"{error}, for {RETRY_TIMEOUT_MS // 1_000} s; a majority of a partition's nodes "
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
        return CommandFailed(security.replace_argument_names(str(error), target.setting_sources))
    if not isinstance(error, ConnectionLost):
        return CommandFailed(str(error))
    if error.code == DEADLINE_EXCEEDED:
        return CommandFailed(
            f"the cluster did not answer within {RETRY_TIMEOUT_MS // 1_000} s; a majority of "
            "its nodes must be running ('streamlog cluster status'). The request may "
            "still take effect. 'streamlog doctor' finds other causes."
        )
    if error.indefinite:
        return CommandFailed(
            f"the connection broke before the answer came ({error}). The request may have taken "
            "effect. 'streamlog cluster status' shows which nodes are down."
        )
    return _unreachable_error(target, str(error))


def _first_quoted_name(error: ClientError) -> str:
    """Return the first quoted name in the error's message."""
    quoted_match = re.search("'([^']+)'", error.message)
    return "" if quoted_match is None else quoted_match[1]


async def _suggest_similar_name(
    resource_kind: str, error: ClientError, target: TargetCluster
) -> str:
    """Return a suggestion to append to an error about an unknown topic, consumer group or queue.

    Return "" if the existing names cannot be fetched.
    """
    from streamlog.client import ClientError

    name = _first_quoted_name(error)
    try:
        async with asyncio.timeout(SUGGESTION_TIMEOUT_S):
            existing_names = await {
                "topic": fetch_topic_names,
                "group": fetch_group_names,
                "queue": fetch_queue_names,
            }[resource_kind](target)
    except (ClientError, TimeoutError):
        return ""
    return (
        f"; {unknown_name_hint(resource_kind, name, existing_names)}"
        if name and name not in existing_names
        else ""
    )


async def _check_reachable(target: TargetCluster) -> None:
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
            failures.append(f"{address}: {_connect_error_text(error)}")
        else:
            writer.close()
            return
    raise _unreachable_error(target, "; ".join(failures))


def _connect_error_text(error: OSError) -> str:
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    return error.strerror or str(error)


def _unreachable_error(target: TargetCluster, reason: str) -> CommandFailed:
    return CommandFailed(
        f"no node answers at {target.bootstrap}, from {target.source} ({reason}). Is the cluster "
        f"running? Name a node with --bootstrap, {BOOTSTRAP_VARIABLE} or a profile."
    )
