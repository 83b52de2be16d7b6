"""How others get into the cluster of `streamlog dev --secure`: commands by a profile, programs by an
API key. Where one of them can not be had, the cluster runs all the same.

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
from streamlog.tools.local_cluster import ADMIN, LocalCluster

PROFILE_PREFIX: Final = "streamlog-dev-"


def add_profile(cluster: LocalCluster) -> str | None:
    """Its name; None when it can not be written."""
    name = PROFILE_PREFIX + cluster.addresses[1].rpartition(":")[2]
    try:
        path = profiles.profiles_file(os.environ)
        known = profiles.load(path)
        added = known.with_profile(name, cluster.bootstrap, use=False, security=cluster.admin_login)
        profiles.save(path, replace(added, current=known.current))
    except CommandFailed as failure:
        typer.echo(f"note: no profile, so commands need the export, too: {failure}", err=True)
        return None
    return name


def remove_profiles(cluster: LocalCluster) -> None:
    """Those of this command for these addresses, also what a killed one has left."""
    addresses = set(cluster.addresses.values())
    with suppress(CommandFailed):
        path = profiles.profiles_file(os.environ)
        rest = known = profiles.load(path)
        for name, bootstrap in known.bootstraps.items():
            if name.startswith(PROFILE_PREFIX) and addresses & set(bootstrap.split(",")):
                rest = rest.without(name)
        if rest != known:
            profiles.save(path, rest)


async def provide_api_key(cluster: LocalCluster) -> None:
    """Have one of the admin in the token file: that of an earlier start, while it is valid."""
    from streamlog.client import Admin, ClientError, Security
    from streamlog.tools.certs import files

    with suppress(ClientError, ValueError):
        kept = Security(ca_file=cluster.ca_file, token_file=cluster.token_file)
        async with Admin(cluster.bootstrap, security=kept) as admin:
            await admin.who_am_i()
            return
    try:
        async with Admin(cluster.bootstrap, security=cluster.security) as admin:
            key = await admin.create_api_key(ADMIN, description="streamlog dev")
    except ClientError as error:
        typer.echo(
            f"note: no API key could be made with {cluster.password_file}: {error}", err=True
        )
    else:
        files.write(cluster.token_file, f"{key.token}\n".encode(), files.PRIVATE)
