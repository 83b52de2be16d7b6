"""Adds and removes the connection profile with which commands log in to `streamlog dev --secure`.

The profile exists while the cluster runs. It never becomes the user's current profile. Commands
find it because its addresses match those that they connect to.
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
        saved_profiles = profiles.load_profiles(path)
        updated_profiles = saved_profiles.with_profile(
            name, cluster.bootstrap, use=False, security=cluster.admin_login
        )
        profiles.save_profiles(path, replace(updated_profiles, current=saved_profiles.current))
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
        remaining_profiles = saved_profiles = profiles.load_profiles(path)
        for name, bootstrap in saved_profiles.bootstraps.items():
            if name.startswith(PROFILE_PREFIX) and addresses & set(bootstrap.split(",")):
                remaining_profiles = remaining_profiles.without_profile(name)
        if remaining_profiles != saved_profiles:
            profiles.save_profiles(path, remaining_profiles)
