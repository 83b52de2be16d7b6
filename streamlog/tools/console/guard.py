"""What keeps other sites out: they can neither read pages nor send forms in a visitor's name.

- DNS rebinding needs a name of the attacker's in `Host`, so unknown names are refused.
- A form must come from the console's own origin, by the browser's word, and carry a token that is bound
  to the visitor's cookie. SameSite alone would let other ports of the same host pass.
- The content security policy lets no script run but the console's own file, and nobody frame a page.
"""

from __future__ import annotations

import hmac
import ipaddress
import secrets
from collections.abc import Iterable
from typing import Final

from starlette.datastructures import Headers

HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self';"
    " img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none';"
    " base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}
"""Of every page."""


class Guard:
    """Checks the host name of each request, and the origin and token of each form.

    Args:
        host_names: The names under which the console is reached, besides localhost and IP addresses.
        public_host: The host and port of the public URL. A proxy may send another `Host`.
    """

    def __init__(self, host_names: Iterable[str], public_host: str = "") -> None:
        self._public_host = public_host
        self._names = {"localhost", *(name.lower() for name in host_names)}
        self._secret = secrets.token_bytes(32)

    def knows_host(self, headers: Headers) -> bool:
        """Whether the request is for one of the console's own names."""
        host = headers.get("host", "").lower()
        name, colon, port = host.rpartition(":")
        name = name if colon and port.isdigit() else host
        try:
            ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
        except ValueError:
            return name in self._names
        return True

    def token_of(self, cookie: str) -> str:
        """What the forms of the visitor with this cookie carry."""
        return hmac.new(self._secret, cookie.encode(), "sha256").hexdigest()

    def is_genuine(self, headers: Headers, cookie: str, token: str) -> bool:
        """Whether a form comes from a page that this visitor was given."""
        if (site := headers.get("sec-fetch-site")) is not None:
            is_own = site == "same-origin"
        else:  # Browsers send that header only to HTTPS and loopback.
            origin = headers.get("origin")
            # A page of another site cannot make a browser send X-Forwarded-Host.
            forwarded = headers.get("x-forwarded-host", "").partition(",")[0]
            hosts = filter(None, (headers.get("host"), forwarded, self._public_host))
            is_own = origin is None or origin.partition("://")[2] in hosts
        return is_own and hmac.compare_digest(token.encode(), self.token_of(cookie).encode())
