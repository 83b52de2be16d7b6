"""Provides the API key through which programs log in to `streamlog dev --secure`."""

from contextlib import suppress

from streamlog.client import Admin, ClientError, Security
from streamlog.tools.certs import files
from streamlog.tools.local_cluster import ADMIN, LocalCluster


async def ensure_admin_api_key(cluster: LocalCluster) -> None:
    """Create an API key for the admin user in the token file, unless the file has a valid key.

    Raises ClientError.
    """
    with suppress(ClientError, ValueError):
        token_security = Security(ca_file=cluster.ca_file, token_file=cluster.token_file)
        async with Admin(cluster.bootstrap, security=token_security) as admin:
            await admin.who_am_i()
            return
    async with Admin(cluster.bootstrap, security=cluster.security) as admin:
        key = await admin.create_api_key(ADMIN, description="streamlog dev")
    files.write_atomically(cluster.token_file, f"{key.token}\n".encode(), files.PRIVATE_MODE)
