"""Gives the README's recipe, which the test saves as `recipe.py`, a broker in files and work that leaves traces."""

import contextlib
import os
import threading
from pathlib import Path

import recipe
from celery import signals

# This broker could read a message that is half written. So each process writes to a folder of its own first.
QUEUE = Path("queue")
QUEUE.mkdir(exist_ok=True)

app = recipe.app
app.conf.update(broker_url="filesystem://", worker_enable_remote_control=False, worker_prefetch_multiplier=0)
app.conf.broker_transport_options = {"data_folder_in": str(QUEUE), "polling_interval": 0.1}


class Outbox(os.PathLike):
    def __fspath__(self):
        folder = f"outbox-{os.getpid()}"
        os.makedirs(folder, exist_ok=True)
        return folder


app.conf.broker_transport_options["data_folder_out"] = Outbox()


def note(file, sent_at):
    with open(file, "a") as lines:
        lines.write(f"{int(sent_at)}\n")


@signals.after_task_publish.connect
def deliver(body, headers, **_):
    for message in Path(Outbox()).iterdir():
        message.rename(QUEUE / message.name)
    note("retried" if headers["retries"] else "sent", *body[0])
    # A scheduler ends here, where its notes match the queue.
    if not headers["retries"] and Path("enough").exists():
        os._exit(0)


@signals.task_success.connect
def succeeded(sender, **_):
    note("succeeded", *sender.request.args)


def work(_, sent_at):
    with contextlib.suppress(FileNotFoundError):
        os.remove("hang")
        note("hung", sent_at)
        threading.Event().wait()
    note("ran", sent_at)


recipe.print = work
