"""A Celery worker that uses the client before its pool is forked, and queues its own tasks. Each task leaves a file."""

import os
from pathlib import Path

import celery
import celery.signals

import ticketing.blocking

client = ticketing.blocking.Client.from_env()
client.wait_ready(60)
MASTER = os.getpid()

app = celery.Celery(broker="memory://")


@app.task
@client.locked("job", wait=60)
def work():
    token = ticketing.blocking.current_ticket().token
    Path(f"{'master' if os.getpid() == MASTER else 'worker'}-{token}.done").touch()


@celery.signals.worker_ready.connect
def queue_tasks(**_):
    for _ in range(int(os.environ["CALLS"])):
        work.delay()
