"""Qpid JMS logs in to streamlog without a password, and gets the permissions of its user."""

import json
import subprocess

import pytest

from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX
from streamlog.tools.certs.directory import init
from streamlog.tools.local_cluster import HOST, LISTENERS_VARIABLE, free_ports
from tests.jms import brokers
from tests.jms.brokers import PASSWORD, USER
from tests.support.fakes.oidc_provider import AUDIENCE, Provider


@pytest.fixture(scope="module")
def logins(tmp_path_factory):
    directory, provider, mutual = tmp_path_factory.mktemp("logins"), Provider(), *free_ports(1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("STREAMLOG_OIDC_ISSUER", provider.issuer)
        patch.setenv("STREAMLOG_OIDC_AUDIENCE", AUDIENCE)
        patch.setenv(LISTENERS_VARIABLE, f"mutual=amqp-mtls@{HOST}:{mutual}")
        with brokers.streamlog(directory, secure=True) as broker:
            (url,), shell = broker.urls, brokers.admin_shell(broker.cluster)
            brokers.grant(shell, "oidc:ann")
            key = json.loads(shell.ok("key", "create", USER, "-o", "json"))["token"]
            jwt = provider.token(sub="ann", padding="x" * 44_000)
            assert 0.98 * TOKEN_CHARACTERS_MAX < len(jwt) <= TOKEN_CHARACTERS_MAX
            password, trust = f"jms.password={PASSWORD}", url[url.index("transport.") :]
            urls = {
                "key": url.replace(password, f"jms.password={key}"),
                "JWT": url.replace(password, f"jms.password={jwt}"),
                "certificate": f"amqps://{HOST}:{mutual}?{trust}&{key_store(broker.cluster)}",
            }
            yield {name: broker._replace(urls=[each]) for name, each in urls.items()}
    provider.stop()


def key_store(cluster):
    (folder,), store = init(cluster.certs, {}, [USER]), cluster.directory / "client.p12"
    files = "-in", folder / "client.crt", "-inkey", folder / "client.key", "-out", store
    export = ["openssl", "pkcs12", "-export", "-passout", f"pass:{PASSWORD}"]
    subprocess.run([*export, *files], check=True)
    return f"transport.keyStoreLocation={store}&transport.keyStorePassword={PASSWORD}"


@pytest.mark.parametrize("login", ["key", "JWT", "certificate"])
def test_a_login_has_the_permissions_of_its_user(jvm, logins, login):
    jvm.run("Security.aRestrictedUserCanSendAndSubscribe", logins[login])
    jvm.run("Security.sendingNeedsPermission", logins[login])
