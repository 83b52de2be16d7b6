"""Resolves the `auto` values of the TLS and login settings, and rejects unsafe combinations."""

from __future__ import annotations

from typing import Any, Final, Protocol
from urllib.parse import urlsplit

from streamlog.model.hosts import is_loopback
from streamlog.model.settings.address import (
    CLEAR_TEXT_PROTOCOLS,
    CLIENTS_LISTENER,
    GRPC,
    GRPC_TLS,
    MUTUAL_TLS_PROTOCOLS,
    ListenerConfig,
    host_of,
)
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.model.settings.setting import invalid_value_error

CERTS_DIR_FILES: Final = {
    "peer.cert.file": "peer.crt",
    "peer.key.file": "peer.key",
    "peer.ca.file": "peer-ca.crt",
    "tls.cert.file": "server.crt",
    "tls.key.file": "server.key",
    "tls.ca.file": "ca.crt",
    "tls.client.ca.file": "ca.crt",
}
_PEER_TLS_FILE_KEYS: Final = ("peer.cert.file", "peer.key.file", "peer.ca.file")
_LISTENER_TLS_FILE_KEYS: Final = ("tls.cert.file", "tls.key.file")
_REQUIRED_BY_SETTING: Final = {
    **dict.fromkeys(_PEER_TLS_FILE_KEYS, _PEER_TLS_FILE_KEYS),
    **dict.fromkeys(
        (*_LISTENER_TLS_FILE_KEYS, "tls.ca.file", "tls.client.ca.file"), _LISTENER_TLS_FILE_KEYS
    ),
    "operations.tls": (*_LISTENER_TLS_FILE_KEYS, "operations.bind"),
    "oidc.issuer": ("oidc.audience",),
    **dict.fromkeys(
        ("oidc.audience", "oidc.jwks.url", "oidc.ca.file", "oidc.roles.claim"), ("oidc.issuer",)
    ),
}
"""The other settings that each setting requires. They keep an incomplete configuration from leaving
a node unsecured by mistake.
"""
_REQUIRED_BY_PROTOCOL: Final = {
    **{name: _LISTENER_TLS_FILE_KEYS if each.has_tls else () for name, each in PROTOCOLS.items()},
    **dict.fromkeys(MUTUAL_TLS_PROTOCOLS, (*_LISTENER_TLS_FILE_KEYS, "tls.client.ca.file")),
}


class SecuritySettingsSource(Protocol):
    """The part of `NodeConfig` that the security checks read. It works before validation has ended."""

    @property
    def client_listeners(self) -> tuple[ListenerConfig, ...]: ...

    def __getitem__(self, key: str) -> Any: ...


def implied_security_settings(config: SecuritySettingsSource) -> dict[str, str]:
    """Return the security settings that follow from others, by key.

    These are the paths of the certificate files in `certs.dir`, and a concrete value for each setting
    that is `auto`.
    """
    values = {key: config[key] for key in CERTS_DIR_FILES}
    if directory := config["certs.dir"]:
        for key, name in CERTS_DIR_FILES.items():
            values[key] = values[key] or f"{directory.rstrip('/')}/{name}"
    if config["peer.tls"] == "auto":
        values["peer.tls"] = "required" if values["peer.cert.file"] else "off"
    if config["bind.protocol"] == "auto":
        values["bind.protocol"] = GRPC_TLS if values["tls.cert.file"] else GRPC
    if config["authentication"] == "auto":
        needs_login = (
            config["admin.password.file"]
            or config["oidc.issuer"]
            or values.get("bind.protocol", config["bind.protocol"]) != GRPC
            or any(listener.protocol in MUTUAL_TLS_PROTOCOLS for listener in config["listeners"])
        )
        values["authentication"] = "required" if needs_login else "off"
    return values


def check_security(config: SecuritySettingsSource) -> None:
    """Raise INVALID_CONFIG if the security settings are incomplete or expose an unsecured node."""
    for key, required_keys in _REQUIRED_BY_SETTING.items():
        if value := config[key]:
            _require_companion_settings(config, key, value, required_keys)
    if config["peer.tls"] != "off":
        _require_companion_settings(config, "peer.tls", config["peer.tls"], _PEER_TLS_FILE_KEYS)
    _require_companion_settings(
        config,
        "bind.protocol",
        config["bind.protocol"],
        _REQUIRED_BY_PROTOCOL[config["bind.protocol"]],
    )
    for listener in config["listeners"]:
        _require_companion_settings(
            config, "listeners", listener, _REQUIRED_BY_PROTOCOL[listener.protocol]
        )
    for key in ("oidc.issuer", "oidc.jwks.url"):
        if (url := config[key]) and not is_https_or_loopback_url(url):
            raise invalid_value_error(key, url, "an https:// URL, or http:// with a loopback host")
    if not config["oidc.user.claim"]:
        raise invalid_value_error(
            "oidc.user.claim", "", "the name of a claim, such as sub or email"
        )
    if not config["insecure"]:
        _refuse_unsecured_public_bind(config)


def missing_security_settings(config: SecuritySettingsSource) -> list[str]:
    """Return the TLS and authentication settings that the node lacks to count as secured.

    A listener without TLS on loopback is acceptable, because its traffic stays on the machine and its
    callers must still log in.
    """
    missing_settings = [] if config["peer.tls"] == "required" else ["peer.tls = required"]
    for listener in config.client_listeners:
        if listener.protocol in CLEAR_TEXT_PROTOCOLS and not is_loopback(host_of(listener.bind)):
            listener_requirement = (
                f"{PROTOCOLS[listener.protocol].with_tls.name} on the listener {listener.name}"
            )
            missing_settings.append(
                f"bind.protocol = {GRPC_TLS}"
                if listener.name == CLIENTS_LISTENER
                else listener_requirement
            )
    if config["authentication"] != "required":
        missing_settings.append("authentication = required")
    return missing_settings


def is_https_or_loopback_url(url: str) -> bool:
    """Return whether the URL is safe from tampering in transit: HTTPS, or HTTP on loopback."""
    try:
        parts = urlsplit(url)
        host = parts.hostname if parts.port != 0 else None
    except ValueError:
        return False
    if not host:
        return False
    return parts.scheme == "https" or (parts.scheme == "http" and is_loopback(host))


def _require_companion_settings(
    config: SecuritySettingsSource, key: str, value: object, required_keys: tuple[str, ...]
) -> None:
    if missing_keys := [required_key for required_key in required_keys if not config[required_key]]:
        certs_dir_hint = (
            " (certs.dir names all files at once)" if missing_keys[0] in CERTS_DIR_FILES else ""
        )
        raise invalid_value_error(
            key, value, f"only together with {' and '.join(missing_keys)}{certs_dir_hint}"
        )


def _refuse_unsecured_public_bind(config: SecuritySettingsSource) -> None:
    loopback_description = "a loopback address (127.0.0.0/8, ::1, localhost)"
    missing_settings = missing_security_settings(config)
    for listener in config.client_listeners:
        if missing_settings and not is_loopback(host_of(listener.bind)):
            raise invalid_value_error(
                "bind" if listener.name == CLIENTS_LISTENER else "listeners",
                listener.bind,
                f"{loopback_description} while the node lacks {', '.join(missing_settings)}. To secure it, run `streamlog"
                " certs init` and set certs.dir and admin.password.file. To allow any address without"
                " that, set insecure",
            )
    is_exposed = config["operations.bind"] and not is_loopback(host_of(config["operations.bind"]))
    if is_exposed and not (config["operations.tls"] or config["operations.insecure"]):
        allowed_description = (
            f"{loopback_description}, unless operations.tls or operations.insecure is set"
        )
        raise invalid_value_error("operations.bind", config["operations.bind"], allowed_description)
