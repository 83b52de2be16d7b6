"""An ordinary Celery application, with publisher confirms and late acknowledgements.

The variable CELERY_BROKER_URL names the nodes, and QUEUE_TYPE is classic or quorum.
"""

import os
import time

from celery import Celery

app = Celery("shop", backend="rpc://")
app.conf.update(
    task_acks_late=True,
    task_default_queue_type=os.environ["QUEUE_TYPE"],
    task_default_exchange_type="topic",
    broker_transport_options={"confirm_publish": True},
)


@app.task(name="double", bind=True)
def double(task, number, retries=0):
    if task.request.retries < retries:
        raise task.retry(countdown=1)
    time.sleep(0.05)
    return 2 * number
