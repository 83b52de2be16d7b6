import shutil
from pathlib import Path

import pytest

from streamlog.adapters.tls import certificates
from streamlog.tools.certs import directory
from tests.support.tcp_server import HOST


@pytest.fixture(scope="session")
def init_certificates(tmp_path_factory):
    """Return a function like `directory.init` that issues each set once, and then copies it."""
    originals: dict[str, Path] = {}

    def init(root, nodes, clients=()):
        if (arguments := repr((nodes, clients))) not in originals:
            directory.init(original := tmp_path_factory.mktemp("certs"), nodes, clients)
            originals[arguments] = original
        shutil.copytree(originals[arguments], root, copy_function=shutil.copy, dirs_exist_ok=True)

    return init


@pytest.fixture(scope="session")
def loaded_certificates():
    return {}


@pytest.fixture
def cached_certificate_loading(monkeypatch, loaded_certificates):
    """Let nodes with equal certificate files share TLS contexts, which are expensive to build.

    A test about the loading itself, such as the check of a certificate's dates, must not use this.
    """

    def cache(function_name, *file_settings):
        load = getattr(certificates, function_name)

        def load_once(config):
            paths = [Path(config[setting]) for setting in file_settings]
            contents = [path.read_bytes() if path.is_file() else str(path) for path in paths]
            if (key := (function_name, *contents)) not in loaded_certificates:
                loaded_certificates[key] = load(config)
            return loaded_certificates[key]

        monkeypatch.setattr(certificates, function_name, load_once)

    cache("load_peer_tls", "peer.cert.file", "peer.key.file", "peer.ca.file")
    cache("load_listener_tls", "tls.cert.file", "tls.key.file", "tls.ca.file", "tls.client.ca.file")


@pytest.fixture
def server_root(request, tmp_path, init_certificates):
    """Return a folder that already has the certificates of a `tcp_server.Server`."""
    request.getfixturevalue("cached_certificate_loading")
    init_certificates(root := tmp_path / "certs", {1: [HOST]}, ["ann"])
    return root
