"""Sends tasks to the Celery application, and checks every result.

It prints a line when some tasks are done and others are running, waiting or delayed. It continues
when its input is closed.
"""

import sys
import time
from contextlib import suppress

from celery import exceptions

from tests.amqp.clients.celery_app import app, double
from tests.support.patience import PATIENCE_S, deadline


def await_worker():
    in_time = deadline()
    while app.control.inspect(limit=1).ping() != {"worker@test": {"ok": "pong"}}:
        in_time()


def send(number):
    retries, countdown = 2 * (number % 10 == 1), 3 if number % 10 == 2 else None
    return double.apply_async((number, retries), countdown=countdown)


def main():
    await_worker()
    begin = time.monotonic()
    assert send(2).get(PATIENCE_S) == 4
    assert time.monotonic() - begin >= 2.9
    results = [send(number) for number in range(100)]
    results[0].get(PATIENCE_S)
    print("busy", flush=True)
    sys.stdin.read()
    results += map(send, range(100, 150))
    end, answers = time.monotonic() + 3 * PATIENCE_S, {}
    for number, result in enumerate(results):
        with suppress(exceptions.TimeoutError):
            answers[number] = result.get(max(0.1, end - time.monotonic()))
    lost = [number for number in range(len(results)) if answers.get(number) != 2 * number]
    assert not lost, f"These tasks have no result: {lost}"
    await_worker()


if __name__ == "__main__":
    main()
