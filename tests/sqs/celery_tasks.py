"""A Celery application whose broker is the gateway; as a program it sends the tasks."""

import os
import signal
from pathlib import Path
from urllib.parse import urlsplit

from celery import Celery

COUNT = 200
login = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
app = Celery(
    "celery_tasks", broker=f"sqs://{login}@{urlsplit(os.environ['AWS_ENDPOINT_URL']).netloc}"
)
app.conf.update(
    task_default_queue=os.environ["QUEUE"],
    task_acks_late=True,
    broker_transport_options={"is_secure": False, "region": "us-east-1", "visibility_timeout": 10},
)


@app.task(name="note")
def note(word):
    with Path("done").open("a") as file:
        print(word, file=file)


@app.task(name="flaky", bind=True)
def flaky(self):
    if not self.request.retries:
        raise self.retry(countdown=1)
    note("retried")


@app.task(name="fatal")
def fatal():
    if not Path("killed").exists():
        Path("killed").touch()
        os.killpg(0, signal.SIGKILL)  # The worker has a process group of its own.
    note("survived")


if __name__ == "__main__":
    fatal.delay()
    flaky.delay()
    for number in range(COUNT):
        note.delay(number)
