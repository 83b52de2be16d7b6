"""Decides which cluster a command connects to, and remembers where that choice came from.

The sources, from highest to lowest precedence, are `--bootstrap`, STREAMLOG_BOOTSTRAP, the profile
named by `--profile` or STREAMLOG_PROFILE, the current profile, and 127.0.0.1:9092. An error about
an address names its source, because a failed connection is often to an unintended cluster.

A profile's credentials are sent only to its own addresses, unless the profile is named explicitly.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from streamlog.cli import profiles
from streamlog.cli.security import (
    SettingSources,
    build_security,
    find_setting_sources,
    merge_security_settings,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.hosts import PORT_MAX, split_address

if TYPE_CHECKING:
    from streamlog.client import Security

DEFAULT_ADDRESS: Final = "127.0.0.1:9092"
BOOTSTRAP_VARIABLE: Final = "STREAMLOG_BOOTSTRAP"
PROFILE_VARIABLE: Final = "STREAMLOG_PROFILE"


@dataclass(frozen=True, slots=True)
class TargetCluster:
    """A cluster to connect to, identified by the addresses of some of its nodes.

    Invariant: `addresses` is not empty, and each is host:port.
    """

    addresses: tuple[str, ...]
    source: str
    """The origin of the addresses, for messages, such as "--bootstrap" or "the profile 'prod'"."""
    note: str = ""
    """A warning for a user who probably meant another cluster, or "" if there is none."""
    profile_name: str | None = None
    """The profile whose TLS and login settings apply, if any."""
    profile_security: Mapping[str, str] = field(default_factory=dict)
    """The profile's TLS and login settings."""
    security: Security | None = None
    setting_sources: SettingSources = field(default_factory=dict)
    """The origin of each TLS and login setting, for messages."""
    node_certs_dir: Path | None = None
    """If set, the command connects as a node with these certificates, and `security` is unused."""

    def with_credentials(
        self, options: Mapping[str, Any], environment: Mapping[str, str], *, ask: bool
    ) -> TargetCluster:
        """Return a copy with the TLS and login settings from the options, environment and profile.

        `ask` allows a prompt for the password. Raises CommandFailed.
        """
        if directory := options.get("node_certs_dir"):
            return replace(self, node_certs_dir=Path(directory))
        security_settings = merge_security_settings(options, environment, self.profile_security)
        if not security_settings:
            return self
        sources = find_setting_sources(security_settings, options, environment, self.profile_name)
        security = build_security(security_settings, ask=ask, sources=sources)
        return replace(self, security=security, setting_sources=sources)

    def client_arguments(self) -> dict[str, Any]:
        """Return the keyword arguments that connect a `Client` to this cluster. Raises CommandFailed."""
        if self.node_certs_dir is None:
            return {"bootstrap": self.bootstrap, "security": self.security}
        from streamlog.cli.operators.node_port import PeerPortConnector
        from streamlog.client.connections.real_environment import real_environment

        environment = replace(real_environment(), connector=PeerPortConnector(self.node_certs_dir))
        return {"bootstrap": self.bootstrap, "environment": environment}

    @property
    def bootstrap(self) -> str:
        """The addresses as one comma-separated string."""
        return ",".join(self.addresses)


def parse_addresses(bootstrap: str, source: str) -> tuple[str, ...]:
    """Parse "host:port,host:port". Raises CommandFailed."""
    addresses = tuple(part.strip() for part in bootstrap.split(",") if part.strip())
    for address in addresses:
        host_and_port = split_address(address)
        if host_and_port is None or host_and_port[1] == 0:
            is_boolean_text = address.lower() in {"true", "false"}
            hint = (
                "; a node forms a new cluster with STREAMLOG_NEW_CLUSTER" if is_boolean_text else ""
            )
            raise CommandFailed(
                f"{address!r} is not host:port with a port of 1 to {PORT_MAX} (from {source}){hint}",
                EXIT_USAGE,
            )
    if not addresses:
        raise CommandFailed(f"{source} names no node; give it as host:port,host:port", EXIT_USAGE)
    return addresses


def resolve_target(
    bootstrap: str | None, profile: str | None, environment: Mapping[str, str]
) -> TargetCluster:
    """Return the cluster that a command should connect to.

    Args:
        bootstrap: The value of `--bootstrap`.
        profile: The value of `--profile`.
        environment: The environment variables. An empty one is ignored, and the result's `note` then
            holds a warning for the user.

    Raises CommandFailed for an invalid address, an unknown profile or an unreadable profiles file.
    """
    target = _resolve_by_precedence(bootstrap, profile, environment)
    if (
        bootstrap is None
        and profile is None
        and (variable_warnings := _ignored_variable_warnings(environment))
    ):
        note = f"{' and '.join(variable_warnings)}, so the command uses {target.bootstrap}, from {target.source}"
        return replace(target, note=note)
    return target


def _ignored_variable_warnings(environment: Mapping[str, str]) -> list[str]:
    """Return a warning for each empty or misspelt STREAMLOG_BOOTSTRAP or STREAMLOG_PROFILE variable.

    Return [] if one of the two is set correctly.
    """
    known_variables = (BOOTSTRAP_VARIABLE, PROFILE_VARIABLE)
    if any(map(environment.get, known_variables)):
        return []
    variable_warnings = [
        f"{name} is set but empty" for name in known_variables if name in environment
    ]
    for name in sorted(environment.keys() - known_variables):
        if name.upper().startswith("STREAMLOG_"):
            first_word_after_prefix = name.upper().split("_")[1]
            if close_matches := get_close_matches(
                first_word_after_prefix, ("BOOTSTRAP", "PROFILE"), n=1, cutoff=0.8
            ):
                variable_warnings.append(
                    f"{name} is unknown (did you mean STREAMLOG_{close_matches[0]}?)"
                )
    return variable_warnings


def _resolve_by_precedence(
    bootstrap: str | None, profile: str | None, environment: Mapping[str, str]
) -> TargetCluster:
    bootstrap_from_variable = environment.get(BOOTSTRAP_VARIABLE, "")
    profile_name = profile
    profile_source = "--profile"
    if profile_name is None and environment.get(PROFILE_VARIABLE):
        profile_name = environment[PROFILE_VARIABLE].rstrip("\r\n")
        profile_source = PROFILE_VARIABLE
    if bootstrap is not None or bootstrap_from_variable:
        text = bootstrap_from_variable if bootstrap is None else bootstrap
        source = BOOTSTRAP_VARIABLE if bootstrap is None else "--bootstrap"
        addresses = parse_addresses(text, source)
        note = ""
        if profile is not None:
            note = f"{source} overrides the addresses of --profile {profile}"
        elif profile_name is not None and bootstrap is None:
            note = f"{source} overrides the addresses of {PROFILE_VARIABLE}={profile_name}"
        saved_profiles = profiles.Profiles()
        try:
            saved_profiles = profiles.load_profiles(profiles.profiles_file(environment))
            if profile_name is not None:
                saved_profiles.bootstrap_of(profile_name)
        except CommandFailed:
            if profile is not None:  # Otherwise the addresses are enough.
                raise
        return _with_matching_profile(
            TargetCluster(addresses, source, note), profile_name, saved_profiles
        )
    try:
        path = profiles.profiles_file(environment)
    except CommandFailed:
        if profile_name is not None:
            raise
        return TargetCluster(
            (DEFAULT_ADDRESS,), "the default"
        )  # Without a home directory there are no profiles.
    saved_profiles = profiles.load_profiles(path)
    if profile_name is not None:
        source = f"the profile {profile_name!r} ({profile_source})"
    elif saved_profiles.current is not None:
        profile_name = saved_profiles.current
        source = f"the current profile {saved_profiles.current!r} ({path})"
    else:
        note = ""
        if saved_profiles.bootstraps and DEFAULT_ADDRESS not in saved_profiles.bootstraps.values():
            note = (
                f"no profile is current, so the command uses {DEFAULT_ADDRESS};"
                " 'streamlog profile use NAME' chooses one"
            )
        return _with_matching_profile(
            TargetCluster((DEFAULT_ADDRESS,), "the default", note), None, saved_profiles
        )
    try:
        addresses_text = saved_profiles.bootstrap_of(profile_name)
    except CommandFailed as failure:
        raise CommandFailed(f"{failure.message} (from {source})", EXIT_USAGE) from None
    addresses = parse_addresses(addresses_text, source)
    return _with_matching_profile(TargetCluster(addresses, source), profile_name, saved_profiles)


def _with_matching_profile(
    target: TargetCluster, profile_name: str | None, saved_profiles: profiles.Profiles
) -> TargetCluster:
    """Return a copy of `target` with the TLS and login settings of the profile that applies to it.

    An explicitly chosen profile always applies. Otherwise the current profile applies if it has these
    addresses, or else the only profile that has them.
    """
    matching_profiles = [
        name
        for name, bootstrap in saved_profiles.bootstraps.items()
        if set(target.addresses) <= set(map(str.strip, bootstrap.split(",")))
    ]
    if profile_name is None and saved_profiles.current in matching_profiles:
        profile_name = saved_profiles.current
    elif profile_name is None and len(matching_profiles) == 1:
        profile_name = matching_profiles[0]
    profile_security = saved_profiles.security.get(profile_name or "", {})
    return replace(target, profile_name=profile_name, profile_security=profile_security)
