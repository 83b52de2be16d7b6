"""A real S3 server, MinIO, on loopback."""

import subprocess
import time
from contextlib import suppress
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from streamlog.tools.local_cluster import HOST, free_ports
from tests.support import conda

PACKAGE = "minio-server=2025.01.20.14.49.07"
BUCKET, USER, PASSWORD = "bucket", "tester", "a-secret-for-tests"


class S3Server:
    """It has the bucket BUCKET, and `environment` has the variables that lead a client to it."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.address = directory, f"{HOST}:{free_ports(1)[0]}"
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_ACCESS_KEY_ID": USER,
            "AWS_SECRET_ACCESS_KEY": PASSWORD,
            "AWS_REGION": "us-east-1",
        }

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        settings = {
            "HOME": str(self.directory),
            "MINIO_ROOT_USER": USER,
            "MINIO_ROOT_PASSWORD": PASSWORD,
            # By default, it looks for updates on the internet, and serves a console on all addresses.
            "MINIO_UPDATE": "off",
            "MINIO_CALLHOME_ENABLE": "off",
            "MINIO_BROWSER": "off",
        }
        command = [
            str(conda.program(PACKAGE, "minio")),
            "server",
            "--quiet",
            "--address",
            self.address,
        ]
        self.process = subprocess.Popen([*command, self.directory / "objects"], env=settings)
        client = boto3.client(
            "s3",
            endpoint_url=f"http://{self.address}",
            aws_access_key_id=USER,
            aws_secret_access_key=PASSWORD,
            region_name="us-east-1",
            config=Config(retries={"total_max_attempts": 1}, proxies={}),
        )
        deadline = time.monotonic() + 300
        while self.process.poll() is None and time.monotonic() < deadline:
            with suppress(BotoCoreError, ClientError):
                if not client.list_buckets()["Buckets"]:
                    client.create_bucket(Bucket=BUCKET)
                client.close()
                return
            time.sleep(0.1)
        self.stop()
        raise RuntimeError("MinIO did not start")

    def stop(self):
        self.process.kill()
        self.process.wait()
