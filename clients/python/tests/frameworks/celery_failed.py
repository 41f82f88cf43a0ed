"""Gives the README's recipe, which the test saves as `recipe.py`, a task that fails and a second beat's copy of it."""

import os
import time

import recipe
from celery import signals

app = recipe.app
app.conf.update(broker_url="memory://", result_backend=f"file://{os.getcwd()}")


@signals.worker_ready.connect
def queue_tasks(**_: object) -> None:
    sent_at = time.time()
    for name in ("first", "copy"):
        recipe.report.apply_async([sent_at], task_id=name)


def work(*_: object) -> None:
    raise KeyError


recipe.print = work
