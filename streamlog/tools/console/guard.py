"""Prevents other sites from reading the console's pages or sending forms in a visitor's name.

- DNS rebinding needs the attacker's host name in `Host`, so unknown names are refused.
- The browser must report that a form comes from the console's own origin. The form must also carry
  a token that is bound to the visitor's cookie. SameSite alone would admit other ports of the host.
- The content security policy allows only the console's own script, and forbids framing a page.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Iterable
from typing import Final

from starlette.datastructures import Headers

from streamlog.model.hosts import is_allowed_host_header

SECURITY_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self';"
    " img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none';"
    " base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}
"""The security headers of every page."""


class CrossSiteGuard:
    """Checks the host name of each request, and the origin and token of each form.

    Args:
        host_names: The names under which the console is reached, besides localhost and IP addresses.
        public_host: The host and port of the public URL. A proxy may send another `Host`.
    """

    def __init__(self, host_names: Iterable[str], public_host: str = "") -> None:
        self._public_host = public_host
        self._allowed_host_names = {name.lower() for name in host_names}
        self._csrf_secret = secrets.token_bytes(32)

    def is_own_host(self, headers: Headers) -> bool:
        """Return whether the request's Host header names this console. This stops DNS rebinding."""
        return is_allowed_host_header(headers.get("host", ""), self._allowed_host_names)

    def csrf_token_for(self, cookie: str) -> str:
        """Return the CSRF token for the forms of the visitor with this cookie."""
        return hmac.new(self._csrf_secret, cookie.encode(), "sha256").hexdigest()

    def is_own_form(self, headers: Headers, cookie: str, csrf_token: str) -> bool:
        """Return whether a form comes from a page that the console served to this visitor."""
        if (fetch_site := headers.get("sec-fetch-site")) is not None:
            is_same_origin = fetch_site == "same-origin"
        else:  # Browsers send that header only to HTTPS and loopback.
            origin = headers.get("origin")
            # A page of another site cannot make a browser send X-Forwarded-Host.
            forwarded_host = headers.get("x-forwarded-host", "").partition(",")[0]
            own_hosts = filter(None, (headers.get("host"), forwarded_host, self._public_host))
            is_same_origin = origin is None or origin.partition("://")[2] in own_hosts
        return is_same_origin and hmac.compare_digest(
            csrf_token.encode(), self.csrf_token_for(cookie).encode()
        )
