"""Which cluster a command talks to, and who said so.

In falling order: `--bootstrap`, STREAMLOG_BOOTSTRAP, the profile of `--profile` or of
STREAMLOG_PROFILE, the current profile, 127.0.0.1:9092. An error about an address says where the
address came from: half of the connections that fail are to a cluster that nobody meant.

The credentials of a profile go to its own addresses only, unless the profile is named.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from streamlog.cli import profiles
from streamlog.cli.failure import EXIT_USAGE, CommandFailed
from streamlog.cli.security import merged, security_of
from streamlog.model.settings.address import PORT_MAX, split_address

if TYPE_CHECKING:
    from streamlog.client import Security

DEFAULT: Final = "127.0.0.1:9092"
BOOTSTRAP_VARIABLE: Final = "STREAMLOG_BOOTSTRAP"
PROFILE_VARIABLE: Final = "STREAMLOG_PROFILE"


@dataclass(frozen=True, slots=True)
class Target:
    """A cluster by the addresses of some of its nodes.

    Invariant: `addresses` is not empty, and each is host:port.
    """

    addresses: tuple[str, ...]
    source: str
    """Who gave the addresses, for people: "--bootstrap", "the profile 'prod'", ..."""
    note: str = ""
    """What was given besides and not used; empty: nothing."""
    of_profile: Mapping[str, str] = field(default_factory=dict)
    """What the profile says of TLS and login."""
    security: Security | None = None
    node_certs_dir: Path | None = None
    """In place of `security`: the command calls as a node."""

    def secured(
        self, options: Mapping[str, Any], environment: Mapping[str, str], *, ask: bool
    ) -> Target:
        """With its `security`; `ask`: the terminal may be used. Raises CommandFailed."""
        if directory := options.get("node_certs_dir"):
            return replace(self, node_certs_dir=Path(directory))
        texts = merged(options, environment, self.of_profile)
        return replace(self, security=security_of(texts, ask=ask)) if texts else self

    def connection(self) -> dict[str, Any]:
        """The arguments with which a client gets there. Raises CommandFailed."""
        if self.node_certs_dir is None:
            return {"bootstrap": self.bootstrap, "security": self.security}
        from streamlog.cli.operators.node_port import NodePortConnector
        from streamlog.client.connections.real_environment import real_environment

        environment = replace(real_environment(), connector=NodePortConnector(self.node_certs_dir))
        return {"bootstrap": self.bootstrap, "environment": environment}

    @property
    def bootstrap(self) -> str:
        """As clients take it."""
        return ",".join(self.addresses)


def parse_addresses(bootstrap: str, source: str) -> tuple[str, ...]:
    """Addresses of "host:port,host:port". Raises CommandFailed."""
    addresses = tuple(part.strip() for part in bootstrap.split(",") if part.strip())
    for address in addresses:
        split = split_address(address)
        if split is None or split[1] == 0:
            flag = address.lower() in {"true", "false"}
            hint = "; a node forms a new cluster with STREAMLOG_NEW_CLUSTER" if flag else ""
            raise CommandFailed(
                f"{address!r} is not host:port with a port of 1 to {PORT_MAX} (from {source}){hint}",
                EXIT_USAGE,
            )
    if not addresses:
        raise CommandFailed(f"{source} names no node; give it as host:port,host:port", EXIT_USAGE)
    return addresses


def resolve_target(
    bootstrap: str | None, profile: str | None, environment: Mapping[str, str]
) -> Target:
    """The cluster to talk to.

    Args:
        bootstrap: Of the command line.
        profile: Of the command line.
        environment: An empty variable counts as absent.

    Raises CommandFailed: an address is none, no such profile, an unreadable file of profiles.
    """
    variable = environment.get(BOOTSTRAP_VARIABLE, "")
    chosen, chooser = profile, "--profile"
    if chosen is None and environment.get(PROFILE_VARIABLE):
        chosen, chooser = environment[PROFILE_VARIABLE], PROFILE_VARIABLE
    if bootstrap is not None or variable:
        text = variable if bootstrap is None else bootstrap
        source = BOOTSTRAP_VARIABLE if bootstrap is None else "--bootstrap"
        note = f"{source} goes before --profile {profile}" if profile is not None else ""
        addresses = parse_addresses(text, source)
        return Target(addresses, source, note, _security_at(addresses, chosen, environment))
    try:
        path = profiles.profiles_file(environment)
    except CommandFailed:
        if chosen is not None:
            raise
        return Target((DEFAULT,), "the default")  # nobody who has no home has profiles
    known = profiles.load(path)
    if chosen is not None:
        source = f"the profile {chosen!r} ({chooser})"
    elif known.current is not None:
        chosen, source = known.current, f"the current profile {known.current!r} ({path})"
    else:
        of_profile = _security_at((DEFAULT,), None, environment)
        return Target((DEFAULT,), "the default", of_profile=of_profile)
    addresses = parse_addresses(known.bootstrap(chosen), source)
    return Target(addresses, source, of_profile=known.security.get(chosen, {}))


def _security_at(
    addresses: tuple[str, ...], chosen: str | None, environment: Mapping[str, str]
) -> Mapping[str, str]:
    """Of the profile that was chosen, else of the current or the only one with these addresses."""
    try:
        known = profiles.load(profiles.profiles_file(environment))
    except CommandFailed:
        return {}  # who gives addresses needs no profiles
    fitting = [
        name
        for name, own in known.bootstraps.items()
        if set(addresses) <= set(map(str.strip, own.split(",")))
    ]
    if chosen is None and known.current in fitting:
        chosen = known.current
    elif chosen is None and len(fitting) == 1:
        chosen = fitting[0]
    return known.security.get(chosen or "", {})
