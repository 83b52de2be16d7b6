"""Certificates with any kind of key, made by the `openssl` command as operators make them."""

import shutil
import subprocess
from pathlib import Path

import pytest

CURVE = "ec -pkeyopt ec_paramgen_curve:"
KEYS = {
    "RSA": "rsa:2048",
    "ECDSA P-256": f"{CURVE}P-256",
    "ECDSA P-384": f"{CURVE}P-384",
    "ECDSA P-521": f"{CURVE}P-521",
    "ECDSA secp256k1": f"{CURVE}secp256k1",
    "ECDSA with explicit curve parameters": f"{CURVE}P-256 -pkeyopt ec_param_enc:explicit",
    "Ed25519": "ed25519",
    "Ed448": "ed448",
    "RSA-PSS": "rsa-pss -pkeyopt rsa_keygen_bits:2048",
}


def certify(stem: Path, key: str = "ECDSA P-256", ca: Path | None = None, more: str = "") -> Path:
    """Write STEM.crt and STEM.key: a root without `ca`, else a certificate for 127.0.0.1."""
    if shutil.which("openssl") is None:
        pytest.skip("the command openssl is not installed")
    words = f"openssl req -x509 -nodes -days 90 -subj /CN={stem.name} -newkey {KEYS[key]} {more}"
    if ca is not None:
        words += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false"
    signer = [] if ca is None else ["-CA", f"{ca}.crt", "-CAkey", f"{ca}.key"]
    files = ["-keyout", f"{stem}.key", "-out", f"{stem}.crt"]
    subprocess.run([*words.split(), *signer, *files], check=True, capture_output=True)
    return stem
