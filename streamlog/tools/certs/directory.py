"""Maintains the directory of `streamlog certs`.

    ca/peer-ca.pem   The key and certificate of the CA for the node port. The operator keeps it.
    ca/ca.pem        The same for listeners and clients. With two CAs, no client passes for a node.
    ca/*.next.pem    During a rotation, a CA that is trusted but does not sign yet.
    ca/*.old.crt     During a rotation, a CA that is still trusted but no longer signs.
    ca.crt           The CAs that clients trust.
    node-N/          A node's certs.dir: peer-ca.crt peer.crt peer.key ca.crt server.crt server.key
    client-NAME/     ca.crt client.crt client.key

Every function may raise CommandFailed. One that was interrupted can be run again.
"""

from __future__ import annotations

import fcntl
import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.certs import authority
from streamlog.tools.certs.authority import VALIDITY, CertifiedKey
from streamlog.tools.certs.files import (
    PRIVATE_MODE,
    PUBLIC_MODE,
    read_certificates,
    read_key,
    write_atomically,
)


@dataclass(frozen=True, slots=True)
class CertificateKind:
    """A kind of leaf certificate: who holds it, which CA signs it, and what it may be used for."""

    folder_pattern: str
    """The glob pattern of the folders that have such a certificate."""
    ca: str
    usages: Sequence[x509.ObjectIdentifier]


CA_NAMES: Final = {"peer-ca": "streamlog peer CA", "ca": "streamlog CA"}
CERTIFICATE_KINDS: Final = {
    "peer": CertificateKind("node-*", "peer-ca", authority.PEER_USAGES),
    "server": CertificateKind("node-*", "ca", authority.SERVER_USAGES),
    "client": CertificateKind("client-*", "ca", authority.CLIENT_USAGES),
}
"""The kinds of leaf certificate, by the stem of their files."""


def init(
    root: Path,
    hosts_by_node_id: Mapping[int, Sequence[str]],
    clients: Iterable[str] = (),
    validity: timedelta = VALIDITY,
) -> list[Path]:
    """Create the CAs and the certificate folders of nodes and clients that `root` does not have yet.

    `hosts_by_node_id` maps node ids to their host names. Return the new folders.
    """
    with _lock_directory(root, create=True):
        existing_paths = list(root.iterdir())
        for node_id, hosts in hosts_by_node_id.items():
            _check_hosts_covered(root / f"node-{node_id}", hosts)
        if not (root / "ca").exists():
            if any(root.glob("*.crt")) or _leaf_certificate_paths(root):
                raise _no_cas_error(root)
            with _create_folder_atomically(root / "ca", 0o700) as folder:
                for ca_name in CA_NAMES:
                    _write_ca(folder / f"{ca_name}.pem", ca_name)
        if not (root / "ca.crt").exists():
            write_atomically(root / "ca.crt", _trust_bundle(root, "ca"), PUBLIC_MODE)
        for node_id, hosts in hosts_by_node_id.items():
            _create_node_or_client_folder(
                root / f"node-{node_id}", f"streamlog node {node_id}", validity, hosts, node_id
            )
        for user in clients:
            _create_node_or_client_folder(root / f"client-{user}", user, validity)
        return sorted(path for path in root.glob("*/") if path not in existing_paths)


def renew(root: Path, validity: timedelta = VALIDITY) -> list[Path]:
    """Replace every leaf certificate, and return their paths.

    The keys stay, so each key matches its certificate at every moment.
    """
    with _lock_directory(root):
        return _reissue_leaf_certificates(root, validity, new_keys=False)


def trust_new_cas(root: Path) -> list[Path]:
    """Run step 1 of a CA rotation: create new CAs, and add them to the files of trusted CAs.

    Return the paths of those files.
    """
    with _lock_directory(root):
        if any(root.glob("ca/*.old.crt")):
            raise _rotation_order_error("the last rotation is not finished", "drop")
        for ca_name in CA_NAMES:
            if not (path := root / "ca" / f"{ca_name}.next.pem").exists():
                _write_ca(path, ca_name)
        return _write_trust_bundles(root)


def reissue_by_new_cas(root: Path, validity: timedelta = VALIDITY) -> list[Path]:
    """Run step 2 of a CA rotation: sign all leaf certificates with the new CAs, and return their paths.

    They also get new keys, because a rotation is the way to revoke a leaked key.
    """
    with _lock_directory(root):
        for path, ca_name in _trust_bundle_paths(root).items():
            ca_certificates = set(_trusted_ca_certificates(root, ca_name))
            if len(ca_certificates) < 2 or not ca_certificates <= set(read_certificates(path)):
                raise _rotation_order_error(f"{path} does not have a new CA yet", "trust")
        for ca_name in CA_NAMES:
            current_ca_path = root / "ca" / f"{ca_name}.pem"
            if (next_ca_path := current_ca_path.with_suffix(".next.pem")).exists():
                old_ca_pem = authority.pem_bundle(read_certificates(current_ca_path))
                write_atomically(current_ca_path.with_suffix(".old.crt"), old_ca_pem, PUBLIC_MODE)
                next_ca_path.replace(current_ca_path)
        return _reissue_leaf_certificates(root, validity, new_keys=True)


def drop_old_cas(root: Path) -> list[Path]:
    """Run step 3 of a CA rotation: remove the old CAs from the files of trusted CAs.

    Return the paths of those files.
    """
    with _lock_directory(root):
        if any(root.glob("ca/*.next.pem")):
            raise _rotation_order_error("the old CAs still sign", "reissue")
        if all(len(read_certificates(path)) == 1 for path in _trust_bundle_paths(root)):
            raise _rotation_order_error("no rotation is under way", "trust")
        for path in _leaf_certificate_paths(root):
            ca = load_ca(root, CERTIFICATE_KINDS[path.stem].ca)
            if not authority.is_issued_by(read_certificates(path)[0], ca.certificate):
                raise _rotation_order_error(f"{path} is not signed by the new CA", "reissue")
        for path in root.glob("ca/*.old.crt"):
            path.unlink()
        return _write_trust_bundles(root)


def load_ca(root: Path, ca_name: str) -> CertifiedKey:
    """Read the key and certificate that currently sign for the CA "peer-ca" or "ca"."""
    path = root / "ca" / f"{ca_name}.pem"
    certificate = read_certificates(path)[0]
    key = read_key(path)
    if (
        not isinstance(key, ec.EllipticCurvePrivateKey)
        or key.public_key() != certificate.public_key()
    ):
        raise CommandFailed(f"{path} is not a CA of 'streamlog certs init'; restore it")
    return CertifiedKey(certificate, key)


def write_key_and_certificate(path: Path, certified_key: CertifiedKey) -> None:
    """Write the private key and the certificate to `path` with the suffixes .key and .crt."""
    write_atomically(path.with_suffix(".key"), certified_key.key_pem, PRIVATE_MODE)
    write_atomically(path.with_suffix(".crt"), certified_key.certificate_pem, PUBLIC_MODE)


def _check_hosts_covered(folder: Path, hosts: Sequence[str]) -> None:
    if not folder.exists():
        return
    names = authority.alternative_names(read_certificates(folder / "server.crt")[0])
    if uncovered_hosts := sorted(set(hosts) - {str(name.value) for name in names}):
        raise CommandFailed(
            f"{folder} exists, but its certificate does not cover {', '.join(uncovered_hosts)}; remove it to have a new one made",
            EXIT_USAGE,
        )


def _create_node_or_client_folder(
    target_folder: Path,
    common_name: str,
    validity: timedelta,
    hosts: Sequence[str] = (),
    node: int | None = None,
) -> None:
    """Create the folder of a node or a client with its certificates, unless the folder exists."""
    if target_folder.exists():
        return
    with _create_folder_atomically(target_folder, 0o755) as folder:
        for stem, kind in CERTIFICATE_KINDS.items():
            if target_folder.match(kind.folder_pattern):
                ca = _signing_ca(target_folder.parent, kind, validity)
                node_id = node if stem == "peer" else None
                certified_key = authority.issue_certificate(
                    ca, common_name, kind.usages, hosts=hosts, node_id=node_id, validity=validity
                )
                write_key_and_certificate(folder / stem, certified_key)
                write_atomically(
                    folder / f"{kind.ca}.crt",
                    _trust_bundle(target_folder.parent, kind.ca),
                    PUBLIC_MODE,
                )


def _reissue_leaf_certificates(root: Path, validity: timedelta, *, new_keys: bool) -> list[Path]:
    certificates_by_path = {
        path: read_certificates(path)[0] for path in _leaf_certificate_paths(root)
    }
    signers = {stem: _signing_ca(root, kind, validity) for stem, kind in CERTIFICATE_KINDS.items()}
    for path, old_certificate in certificates_by_path.items():
        key = authority.new_key() if new_keys else None
        usages = CERTIFICATE_KINDS[path.stem].usages
        names = authority.alternative_names(old_certificate)
        public_key = (key or old_certificate).public_key()
        new_certificate = authority.sign_certificate(
            signers[path.stem], old_certificate.subject, public_key, usages, names, validity
        )
        if key is None:
            write_atomically(path, authority.pem_bundle([new_certificate]), PUBLIC_MODE)
        else:
            write_key_and_certificate(path, CertifiedKey(new_certificate, key))
    return list(certificates_by_path)


def _signing_ca(root: Path, kind: CertificateKind, validity: timedelta) -> CertifiedKey:
    """Return the CA that signs this kind of certificate.

    Raises CommandFailed if the CA expires before a new certificate with this `validity` would.
    """
    ca = load_ca(root, kind.ca)
    ca_expiry = ca.certificate.not_valid_after_utc
    if datetime.now(UTC) + validity > ca_expiry:
        raise CommandFailed(
            f"a certificate of {validity.days} days would outlive its CA ({ca_expiry:%Y-%m-%d}); take"
            " fewer --days, or new CAs: 'streamlog certs renew --rotate-ca trust'"
        )
    return ca


def _leaf_certificate_paths(root: Path) -> list[Path]:
    return sorted(
        path
        for stem, kind in CERTIFICATE_KINDS.items()
        for path in root.glob(f"{kind.folder_pattern}/{stem}.crt")
    )


def _trust_bundle_paths(root: Path) -> dict[Path, str]:
    """Return the path of each file of trusted CAs, mapped to the CA that it lists: "ca" or "peer-ca"."""
    leaves_with_ca_names = [
        (leaf_path, CERTIFICATE_KINDS[leaf_path.stem].ca)
        for leaf_path in _leaf_certificate_paths(root)
    ]
    return {root / "ca.crt": "ca"} | {
        leaf.with_stem(ca_name): ca_name for leaf, ca_name in leaves_with_ca_names
    }


def _trusted_ca_certificates(root: Path, ca_name: str) -> list[x509.Certificate]:
    current_ca_path = root / "ca" / f"{ca_name}.pem"
    other_ca_paths = filter(
        Path.exists, map(current_ca_path.with_suffix, (".next.pem", ".old.crt"))
    )
    return [read_certificates(path)[0] for path in (current_ca_path, *other_ca_paths)]


def _trust_bundle(root: Path, ca_name: str) -> bytes:
    return authority.pem_bundle(_trusted_ca_certificates(root, ca_name))


def _write_trust_bundles(root: Path) -> list[Path]:
    contents = {path: _trust_bundle(root, ca) for path, ca in _trust_bundle_paths(root).items()}
    for path, content in contents.items():
        write_atomically(path, content, PUBLIC_MODE)
    return list(contents)


def _write_ca(path: Path, ca_name: str) -> None:
    certified_key = authority.make_ca(CA_NAMES[ca_name])
    write_atomically(path, certified_key.certificate_pem + certified_key.key_pem, PRIVATE_MODE)


@contextmanager
def _create_folder_atomically(path: Path, mode: int) -> Iterator[Path]:
    """Yield a temporary folder, and rename it to `path` when the caller has filled it."""
    with tempfile.TemporaryDirectory(prefix=".new-", dir=path.parent) as temporary_folder:
        yield Path(temporary_folder)
        Path(temporary_folder).chmod(mode)
        Path(temporary_folder).rename(path)


@contextmanager
def _lock_directory(root: Path, *, create: bool = False) -> Iterator[None]:
    """Lock the directory. Two commands at once could leave a key beside the wrong certificate."""
    try:
        if create:
            root.mkdir(parents=True, exist_ok=True)
        elif not (root / "ca").is_dir():
            raise _no_cas_error(root)
        with ExitStack() as stack:
            descriptor = os.open(root, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
    except OSError as error:
        raise CommandFailed(f"cannot use the directory {root}: {error.strerror}") from error


def _no_cas_error(root: Path) -> CommandFailed:
    return CommandFailed(
        f"there is no {root / 'ca'}; name the directory that 'streamlog certs init' made, or give"
        " that command a new one",
        EXIT_USAGE,
    )


def _rotation_order_error(reason: str, step: str) -> CommandFailed:
    return CommandFailed(f"{reason}; '--rotate-ca {step}' comes first", EXIT_USAGE)
