"""A Celery worker that gives itself one task."""

import subprocess

from celery import Celery, signals

app = Celery(broker="memory://")


@app.task
def step() -> None:
    subprocess.run("./step", check=True)


@signals.worker_ready.connect
def start(**_: object) -> None:
    step.delay()
