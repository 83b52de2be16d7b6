"""What access control needs from outside: the OpenID provider's keys and the audit file."""
