"""Reads TLS and SASL settings for librdkafka from a properties file of kcat or Kafka's Java tools.

Other properties are ignored, because an application's `group.id` or `isolation.level` would do
harm.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from typing import Final

from streamlog.client.connections.credential_files import read_and_decode
from streamlog.files.small_files import QUOTES, decode_text

OPTION: Final = "--from-config"
_SECURITY_KEY_PREFIXES: Final = (
    "security.protocol",
    "ssl.",
    "sasl.",
    "enable.ssl.",
    "client.id",
    "client.rack",
)
_JAVA_ONLY_KEY_PATTERN: Final = re.compile(
    r"ssl\.(protocol|enabled\.protocols|truststore\..*)|.*\.type"
)
_LIBRDKAFKA_NAMES: Final = {
    "ssl.truststore.location": "ssl.ca.location",
    "ssl.truststore.certificates": "ssl.ca.pem",
    "ssl.keystore.certificate.chain": "ssl.certificate.pem",
    "ssl.keystore.key": "ssl.key.pem",
}
_SECRET: Final = re.compile(r"password|secret|passphrase|key\.pem")
_KEYS_THAT_FORBID_QUOTES: Final = re.compile(
    r"security\.protocol|sasl\.(mechanisms?|username)|ssl\..*\.location"
)
_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t"}
_JKS_MAGIC: Final = b"\xfe\xed\xfe\xed"


def security_settings(path: Path) -> dict[str, str]:
    """Read the TLS and SASL settings from a Kafka properties file, and convert them for librdkafka.

    Raises ValueError, whose message shows no secret.
    """
    # Java writes properties in ISO 8859-1.
    properties = _parse_properties(
        read_and_decode(partial(decode_text, fallback="latin-1"), OPTION, path)
    )
    _refuse_quotes(path, properties)
    security_properties = {
        _LIBRDKAFKA_NAMES.get(key, key): properties[key]
        for key in properties
        if key.startswith(_SECURITY_KEY_PREFIXES)
    }
    if jaas_config := security_properties.pop("sasl.jaas.config", ""):
        security_properties |= _parse_jaas_login(jaas_config)
    if security_properties.get("ssl.endpoint.identification.algorithm") == "":
        security_properties["ssl.endpoint.identification.algorithm"] = "none"
    store_path = properties.get("ssl.truststore.location")
    if store_path and b"-----BEGIN" not in read_and_decode(
        bytes, "ssl.truststore.location", Path(store_path)
    ):
        raise ValueError(
            f"ssl.truststore.location {store_path} is not PEM; name the file that this makes:"
            f" keytool -list -rfc -keystore {store_path} > ca.pem"
        )
    if store_path := properties.get("ssl.keystore.location"):
        content = read_and_decode(bytes, "ssl.keystore.location", Path(store_path))
        if content.startswith(_JKS_MAGIC):
            raise ValueError(
                f"ssl.keystore.location {store_path} is neither PEM nor PKCS12; name the file that this"
                f" makes: keytool -importkeystore -srckeystore {store_path} -destkeystore client.p12"
            )
        if b"-----BEGIN" in content:
            del security_properties["ssl.keystore.location"]
            security_properties["ssl.certificate.location"] = security_properties[
                "ssl.key.location"
            ] = store_path
    settings = {
        key: _wrap_pem_lines(value) if key.endswith(".pem") else value
        for key, value in security_properties.items()
        if not _JAVA_ONLY_KEY_PATTERN.fullmatch(key)
    }
    if any(map(_SECRET.search, settings)):
        read_and_decode(bytes, OPTION, path, secret=True)
    return settings


def _refuse_quotes(path: Path, properties: dict[str, str]) -> None:
    """Raise ValueError for quotation marks that would silently become part of a property's value.

    A password may contain them.
    """
    for key, value in properties.items():
        if key == "sasl.jaas.config" and re.search(
            r"(username|password)\s*=\s*[\u2018-\u201e]", value
        ):
            raise ValueError(
                f'{key} in {path} has curly quotes; replace them with straight ones (")'
            )
        if (
            _KEYS_THAT_FORBID_QUOTES.fullmatch(key)
            and value
            and value[0] in QUOTES
            and value[-1] in QUOTES
        ):
            raise ValueError(f"{key} in {path} is in quotes; a properties file takes none")


def _parse_properties(text: str) -> dict[str, str]:
    text = re.sub(r"(?m)^[^\S\n]*[#!].*", "", text)
    text = re.sub(r"(\\\\)|\\[ \t]*\n(?=[ \t])[ \t]*|\\\n", r"\1", text)  # Join continued lines.
    keys_and_values = re.findall(r"(?m)^[^\S\n]*([\w.]+)[^\S\n]*[=:]?(.*)", text)
    return {key: _unescape(value.strip()) for key, value in keys_and_values}


def _unescape(text: str) -> str:
    return re.sub(
        r"\\(?:u([0-9a-fA-F]{4})|(.))",
        lambda match: chr(int(match[1], 16)) if match[1] else _ESCAPES.get(match[2], match[2]),
        text,
    )


def _wrap_pem_lines(text: str) -> str:
    """Split PEM text into lines. Java accepts it on one line, but OpenSSL does not."""
    return "\n".join(re.findall(r"-----[A-Z0-9 ]+-----|[\w+/=]{1,64}", text)) + "\n"


def _parse_jaas_login(jaas_config: str) -> dict[str, str]:
    option_matches = re.findall(r"""(\w+)\s*=\s*(?:(["'])((?:\\.|.)*?)\2|([^\s;]+))""", jaas_config)
    options = {
        name: _unescape(quoted_value) or unquoted_value
        for name, _, quoted_value, unquoted_value in option_matches
    }
    if not {"username", "password"} <= options.keys():
        raise ValueError(
            f"sasl.jaas.config of {OPTION} has no username and password; for other logins give"
            " librdkafka's settings instead, as sasl.oauthbearer.method=oidc"
        )
    return {"sasl.username": options["username"], "sasl.password": options["password"]}
