"""Gives the README's recipe, which the test saves as `recipe.py`, one task that outlasts its limits."""

import os
import time

import recipe
from celery import signals

import ticketing.blocking

app = recipe.app
app.conf.update(broker_url="memory://", result_backend=f"file://{os.getcwd()}")


@signals.worker_ready.connect
def queue_task(**_):
    recipe.report.apply_async([time.time()], task_id="slow")


def work(*_):
    with open("started", "a") as started:
        started.write("once\n")
    # It completes just after it has lost its lock, unless its pool kills it before.
    ticketing.blocking.current_ticket().wait_lost(600)


recipe.print = work
