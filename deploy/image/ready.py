"""Health check of the image: asks the node in this container whether it has caught up.

Exit code 0 when it is ready, 1 otherwise, with the reasons on standard output, where `inspect`
shows them. It finds operations.bind and operations.tls as the node does: in the environment, else in
the file of settings (the first argument; default: that of the image).
"""

from __future__ import annotations

import os
import ssl
import sys
import tomllib
import urllib.error
import urllib.request
from pathlib import Path

SETTINGS = "/etc/streamlog/node.toml"
DEFAULT = "127.0.0.1:9464"
"""As in node.toml."""
EVERYWHERE = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}  # noqa: S104 - nothing is bound here
TIMEOUT_SECONDS = 8.0


def setting(file: Path, name: str) -> str:
    """operations.NAME; empty when it is not set."""
    content = tomllib.loads(file.read_text("utf-8-sig")) if file.exists() else {}
    in_file = content.get("operations", {}).get(name) or content.get(f"operations.{name}", "")
    return os.environ.get(f"STREAMLOG_OPERATIONS_{name.upper()}") or str(in_file)


def main(settings: str = SETTINGS) -> int:
    """Ask once."""
    host, _, port = (setting(Path(settings), "bind") or DEFAULT).rpartition(":")
    tls = setting(Path(settings), "tls").lower() in {"true", "yes", "on", "1"}
    url = f"{'https' if tls else 'http'}://{EVERYWHERE.get(host, host)}:{port}/readyz"
    # The certificate is for the names that others use, and the question stays in the container.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    # A proxy of the environment must not be asked about this container.
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=unverified)
    )
    try:
        with opener.open(url, timeout=TIMEOUT_SECONDS) as answer:
            print(answer.read().decode(errors="replace"))
            return 0
    except urllib.error.HTTPError as error:
        print(error.read().decode(errors="replace"))
    except OSError as error:
        print(f"{url}: {error}")
    return 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
