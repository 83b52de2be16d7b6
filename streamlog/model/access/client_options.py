"""The TLS and login options of a client, which are also keys of a profile and environment variables."""

from typing import Final

MEANINGS: Final = {
    "ca_file": "Certificates of the CAs that sign the nodes'; turns TLS on.",
    "tls": "TLS with the CAs of the system.",
    "cert_file": "The client's certificate, for a listener that asks for one.",
    "key_file": "Its key.",
    "user": "Who logs in with a password.",
    "password_file": "Holds the password. Default: ask at the terminal.",
    "mechanism": "Of the password: SCRAM-SHA-256 (default) or SCRAM-SHA-512.",
    "token_file": "Holds an API key or a JWT.",
}
"""The help text of each option."""
SECURITY_KEYS: Final = tuple(MEANINGS)
