"""Starts a broker, and runs a command with the broker's address in its environment.

test_outside_suites.py runs this in new namespaces, which end together with the command.
"""

import os
import subprocess
import sys
from pathlib import Path

from tests.amqp.brokers import running
from tests.support.processes.isolated import require_isolation


def main(name, directory, source, *command):
    require_isolation()
    with running(name, Path(directory)) as broker:
        host, port = broker.addresses[0].split(":")
        os.environ.update(AMQP_URL=f"{broker.urls[0]}/", RABBITMQ_HOST=host, RABBITMQ_5672_TCP=port)
        return subprocess.call(command, cwd=source)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
