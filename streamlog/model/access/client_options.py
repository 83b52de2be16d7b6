"""The TLS and login options of a client, which are also keys of a profile and environment variables."""

from typing import Final

SECURITY_OPTION_HELP: Final = {
    "ca_file": "Use TLS, and trust the CAs in this PEM file.",
    "tls": "Use TLS, and trust the system's CAs.",
    "cert_file": "The PEM file with the client certificate, for a listener with mutual TLS.",
    "key_file": "The PEM file with the client certificate's private key.",
    "user": "The user name for a login with a password.",
    "password_file": "The file with the password. By default, the password is asked for.",
    "mechanism": "The mechanism for a password login: SCRAM-SHA-256 (default) or SCRAM-SHA-512.",
    "token_file": "The file with an API key or a JWT.",
}
"""The help text of each option."""
SECURITY_KEYS: Final = tuple(SECURITY_OPTION_HELP)
