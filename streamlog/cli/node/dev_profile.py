"""Adds and removes the profile through which commands log in to `streamlog dev --secure`.

The profile exists while the cluster runs. It never becomes the current one: commands find it by the
addresses.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from typing import Final

import typer

from streamlog.cli import profiles
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.local_cluster import LocalCluster

PROFILE_PREFIX: Final = "streamlog-dev-"


def add_dev_profile(cluster: LocalCluster) -> str | None:
    """Save a profile with the dev cluster's addresses and admin login, and return the profile's name.

    Return None if the profiles file cannot be written.
    """
    name = PROFILE_PREFIX + cluster.addresses[1].rpartition(":")[2]
    try:
        path = profiles.profiles_file(os.environ)
        known = profiles.load_profiles(path)
        added = known.with_profile(name, cluster.bootstrap, use=False, security=cluster.admin_login)
        profiles.save_profiles(path, replace(added, current=known.current))
    except CommandFailed as failure:
        typer.echo(
            "note: the profile could not be saved, so commands also need the exported "
            f"variables: {failure}",
            err=True,
        )
        return None
    return name


def remove_dev_profiles(cluster: LocalCluster) -> None:
    """Remove the profiles that `streamlog dev` saved for this cluster's addresses.

    This includes profiles that an earlier run left behind when it was killed.
    """
    addresses = set(cluster.addresses.values())
    with suppress(CommandFailed):
        path = profiles.profiles_file(os.environ)
        rest = known = profiles.load_profiles(path)
        for name, bootstrap in known.bootstraps.items():
            if name.startswith(PROFILE_PREFIX) and addresses & set(bootstrap.split(",")):
                rest = rest.without_profile(name)
        if rest != known:
            profiles.save_profiles(path, rest)
