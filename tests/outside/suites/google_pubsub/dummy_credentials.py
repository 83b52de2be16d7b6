"""A pytest plugin that keeps Google's system tests from looking for a Google account."""

import pytest
from google.auth.credentials import AnonymousCredentials


def pytest_configure():
    # This is not the gateway's own project, so all names get a prefix in the cluster.
    account = AnonymousCredentials(), "system-tests"
    pytest.MonkeyPatch().setattr("google.auth.default", lambda *_, **__: account)
