"""`streamlog gateway sqs` as a process, and AWS's clients that can reach nothing else."""

import os
import re
from contextlib import contextmanager

import boto3
from botocore.config import Config

from tests.support.processes.gateway_process import gateway_process


def aws_variables(url, key_id="dummy", secret="dummy"):
    """For a process with AWS's SDK: nothing of this machine's own account."""
    inherited = {k: v for k, v in os.environ.items() if not re.match("(?i)AWS_|.*_proxy$", k)}
    return inherited | {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": key_id,
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }


class Gateway:
    def __init__(self, process, url, log):
        self.process, self.url, self._log = process, url, log
        self.address = "127.0.0.1", int(url.rpartition(":")[2])

    def logged(self):
        """Return what it has written to standard error so far."""
        return os.pread(self._log.fileno(), 1 << 24, 0).decode()

    def client(self, service, key_id="dummy", secret="dummy", *, verify=None, **config):
        """It tries nothing twice."""
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        return boto3.client(
            service,
            endpoint_url=self.url,
            region_name="us-east-1",
            aws_access_key_id=key_id,
            aws_secret_access_key=secret,
            verify=verify,
            config=Config(retries={"total_max_attempts": 1}, proxies={}, **config),
        )


@contextmanager
def gateway(bootstrap, *options, listen="127.0.0.1:0"):
    arguments = "gateway", "sqs", "-b", bootstrap, "--bind", listen, *options
    with gateway_process(arguments, r"https?://\S+") as started:
        yield Gateway(*started)
