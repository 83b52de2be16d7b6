"""Issues the peer certificate of a Kubernetes pod. The Helm chart's init container runs this.

The pods of a StatefulSet all mount the same Secrets, but each node needs a certificate with its own
id (ADR 64). The certificate lasts as long as its CA, because nothing renews it while the pod runs.
"""

from __future__ import annotations

import os
import sys
import tomllib
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from streamlog.tools.certs.authority import PEER_USAGES, CertifiedKey, issue_certificate


def main(settings_file: Path, ca_folder: Path) -> None:
    """Issue this pod's peer certificate, and write it to the paths that the node's settings file names.

    The signing CA is read from tls.crt and tls.key in `ca_folder`.
    """
    if not settings_file.exists():
        sys.exit(
            f"error: {settings_file} does not exist. Add nodes with the chart's value `replicas`,"
            " and not with `kubectl scale`."
        )
    settings = tomllib.loads(settings_file.read_text())
    key = load_pem_private_key((ca_folder / "tls.key").read_bytes(), password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        sys.exit(f"error: {ca_folder / 'tls.key'} must be an ECDSA key.")
    ca = CertifiedKey(x509.load_pem_x509_certificate((ca_folder / "tls.crt").read_bytes()), key)
    node_id = settings["node.id"]
    validity = ca.certificate.not_valid_after_utc - datetime.now(UTC)
    certified_key = issue_certificate(
        ca, f"node-{node_id}", PEER_USAGES, node_id=node_id, validity=validity
    )
    Path(settings["peer.key.file"]).write_bytes(certified_key.key_pem)
    Path(settings["peer.cert.file"]).write_bytes(certified_key.certificate_pem)
    Path(settings["peer.ca.file"]).write_bytes(ca.certificate_pem)


if __name__ == "__main__":
    os.umask(0o077)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
