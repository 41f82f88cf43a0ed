"""One job as a Celery task, an APScheduler job and a Django command. Each call adds a line to the file `calls`.

The first runner of the release `v1` is killed in its work, so another worker must take over.
"""

import contextlib
import os
import signal
import sys
import time
from pathlib import Path

import celery
import celery.signals
import django.conf
import django.core.management
from apscheduler.schedulers.blocking import BlockingScheduler

import ticketing.blocking

#: `v1` comes last, so that the worker that is killed misses no other call.
RELEASES = ("v3", "v2", "v1")

client = ticketing.blocking.Client.from_env()


def note(line):
    with open("calls", "a") as calls:
        calls.write(f"{line}\n")


def once(release):
    return client.once(
        "deploy", id=release, remember=3600, lease=10, on_skip=lambda label: note(f"skipped {label.split()[-1]}")
    )


def deploy(release):
    if release == "v1":
        with contextlib.suppress(FileExistsError):
            Path("killed").touch(exist_ok=False)
            os.kill(os.getpid(), signal.SIGKILL)
    time.sleep(0.2)
    note(f"ran {release}")


app = celery.Celery(broker="memory://")


@app.task(bind=True)
@once(lambda task, release: release)
def task(self, release):
    deploy(release)


@celery.signals.worker_ready.connect
def queue_tasks(**_):
    for release in RELEASES:
        task.delay(release)


@once(lambda release: release)
def job(release):
    deploy(release)


class Command(django.core.management.BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("release")

    @once(lambda command, **options: options["release"])
    def handle(self, *args, **options):
        deploy(options["release"])
        return "deployed"


if sys.argv[1:] == ["apscheduler"]:
    scheduler = BlockingScheduler(timezone="UTC", executors={"default": {"type": "threadpool", "max_workers": 1}})
    for release in RELEASES:
        scheduler.add_job(job, args=[release], misfire_grace_time=None)
    scheduler.start()
elif sys.argv[1:] == ["django"]:
    django.conf.settings.configure()
    django.setup()
    for release in RELEASES:
        django.core.management.call_command(Command(), release)
