"""Checks the AWS_* variables, and converts them to obstore's configuration.

obstore reads the process's variables too, but this configuration overrides them. It always has the
credentials that were checked here, because obstore would otherwise ask EC2's metadata service.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from streamlog.model.redaction import redact_urls

INSTANCE_ROLE_VARIABLE: Final = "STREAMLOG_S3_INSTANCE_ROLE"
"""The environment variable that allows using the role of an EC2 instance.

It must be set explicitly, because outside EC2 the metadata service only causes a confusing timeout.
"""
CA_BUNDLE_VARIABLE: Final = "AWS_CA_BUNDLE"

_CREDENTIAL_VARIABLES: Final = (
    ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
)
_OPTIONAL_AWS_VARIABLES: Final = ("AWS_SESSION_TOKEN", "AWS_REGION", "AWS_CHECKSUM_ALGORITHM")
_ENDPOINT_VARIABLES: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
"""The variables that can hold the server's address. The first one that is set is used."""
_ENDPOINT_URL_PATTERN: Final = re.compile(
    r"https?://([\w.-]+|\[[\w:]+\])(:\d{1,5})?(/[\w./-]*)?", re.ASCII
)


def s3_config_from_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Read the S3 credentials, region and endpoint from the AWS_* variables. Raises ValueError."""
    set_variables = {
        variable: value
        for variables in (*_CREDENTIAL_VARIABLES, _OPTIONAL_AWS_VARIABLES)
        for variable in variables
        if (value := environment.get(variable, "").strip())
    }
    has_credentials = any(
        all(map(set_variables.get, variables)) for variables in _CREDENTIAL_VARIABLES
    )
    if not has_credentials and environment.get(INSTANCE_ROLE_VARIABLE) != "true":
        raise ValueError(
            "there are no credentials for S3; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or set"
            f" {INSTANCE_ROLE_VARIABLE}=true to use the role of an EC2 instance"
        )
    for variable, value in set_variables.items():
        if not (variable.endswith("_FILE") or (value.isascii() and value.isprintable())):
            raise ValueError(f"{variable} must consist of printable ASCII characters")
    config = {
        variable.removeprefix("AWS_").lower(): value for variable, value in set_variables.items()
    }
    for variable in (name for name in _ENDPOINT_VARIABLES if name in environment):
        # An empty value is refused too, because data for a private server must not go to Amazon.
        if not _ENDPOINT_URL_PATTERN.fullmatch(endpoint := environment[variable].strip()):
            raise ValueError(
                f"{variable} is {redact_urls(endpoint)!r}; write it as https://HOST:PORT, or unset it"
                " to use Amazon S3"
            )
        return config | {"endpoint": endpoint}
    return config


def trusted_certificates(environment: Mapping[str, str]) -> bytes | None:
    """Return the CAs to trust besides the system's, in PEM format. Raises ValueError."""
    if not (path := environment.get(CA_BUNDLE_VARIABLE)):
        return None
    try:
        ca_bundle = Path(path).expanduser().read_bytes()
    except OSError as error:
        raise ValueError(
            f"{CA_BUNDLE_VARIABLE} is {path}, which cannot be read: {error.strerror}"
        ) from None
    if b"-----BEGIN CERTIFICATE-----" not in ca_bundle:
        raise ValueError(f"{CA_BUNDLE_VARIABLE} is {path}, which has no certificate in PEM format")
    return ca_bundle
