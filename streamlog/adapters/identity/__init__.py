"""Does the I/O that access control needs: it fetches OpenID keys and writes the audit file."""
