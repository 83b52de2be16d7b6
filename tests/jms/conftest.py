"""Runs each scenario once against Artemis and once against streamlog. See README.md."""

import pytest

from tests.jms import brokers
from tests.jms.programs import running_jvm
from tests.support.brokers import STREAMLOG


@pytest.fixture(scope="session")
def jvm():
    with running_jvm() as started:
        yield started


@pytest.fixture(scope="session")
def artemis(tmp_path_factory):
    with brokers.artemis(tmp_path_factory.mktemp("artemis")) as both:
        yield both


def shared(secure):
    @pytest.fixture(scope="session", params=[brokers.ARTEMIS, STREAMLOG])
    def started(request, tmp_path_factory):
        if request.param == STREAMLOG:
            with brokers.streamlog(tmp_path_factory.mktemp(STREAMLOG), secure) as broker:
                yield broker
        else:
            plain, with_tls = request.getfixturevalue("artemis")
            yield with_tls if secure else plain

    return started


broker, secured = shared(secure=False), shared(secure=True)
