"""A process that has used S3 exits normally, however late the library's threads are scheduled."""

import subprocess
import sys

from tests.support.s3_server import BUCKET, S3Server

PROGRAM = f"""
import asyncio, os, time
from streamlog.adapters.object_stores.s3 import S3Store

class SlowToReturn(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *arguments, **options):
        handle = super().call_soon_threadsafe(*arguments, **options)
        for _ in range(300):
            time.sleep(0.001)
        return handle

with asyncio.Runner(loop_factory=SlowToReturn) as runner:
    runner.run(S3Store("s3://{BUCKET}", os.environ).put("name", b"content"))
"""


def test_a_process_waits_for_the_thread_that_delivered_its_last_result(tmp_path):
    with S3Server(tmp_path) as s3:
        command = [sys.executable, "-c", PROGRAM]
        done = subprocess.run(command, env=s3.environment, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
