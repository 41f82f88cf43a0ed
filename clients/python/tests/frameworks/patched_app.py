"""A program that patches the standard library: `patched_app PATCH before|after`, relative to importing the client.

It exits with 0 and writes nothing to standard error if all of it works.
"""

import importlib
import os
import sys
import threading
import time
import warnings

#: The module and the function of each patch, and its arguments.
PATCHES = {
    "gevent": ("gevent.monkey", "patch_all", {}),
    "gevent-without-threads": ("gevent.monkey", "patch_all", {"thread": False}),
    "grequests": ("gevent.monkey", "patch_all", {"thread": False, "select": False}),
    "gevent-sockets": ("gevent.monkey", "patch_socket", {}),
    "eventlet": ("eventlet", "monkey_patch", {}),
    "eventlet-without-threads": ("eventlet", "monkey_patch", {"thread": False}),
    "eventlet-sockets": ("eventlet", "monkey_patch", {"socket": True}),
}

THREADS = 50
PATIENCE = 60


def take_turns(client, sleep):
    with client.lock("turn", wait=PATIENCE):
        sleep(0.01)
    return True


def run_threads(count, work):
    results = []
    threads = [threading.Thread(target=lambda: results.append(work())) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == count * [True]


def check_threads(client):
    # The client's first calls, all at once.
    run_threads(5, lambda: take_turns(client, time.sleep))
    before = len(os.listdir("/dev/fd"))
    for _ in range(THREADS):
        run_threads(1, lambda: take_turns(client, lambda _: None))
    leaked = len(os.listdir("/dev/fd")) - before
    assert leaked <= 0, f"{THREADS} threads left {leaked} descriptors"


def check_greenlets(client, library):
    """A waiter that blocked the whole thread would keep the holder from releasing."""
    with client.lock("turn", wait=PATIENCE):
        greenlets = [library.spawn(take_turns, client, library.sleep) for _ in range(3)]
        library.sleep(0.05)
    assert all(each.get() if library.__name__ == "gevent" else each.wait() for each in greenlets)


def check_renewal(client):
    with client.lock("renewed", wait=PATIENCE, lease=6) as ticket:
        left = ticket.remaining()
        while left >= (left := ticket.remaining()):
            assert ticket.loss is None
            time.sleep(0.05)


def hold(client):
    with client.lock("at-exit", wait=PATIENCE, lease=250):
        yield


def main(patch, order):
    if order == "after":
        importlib.import_module("ticketing.blocking")
    if patch != "none":
        module, function, arguments = PATCHES[patch]
        warnings.filterwarnings("ignore", r"\s*Eventlet is deprecated")
        getattr(importlib.import_module(module), function)(**arguments)
    blocking = importlib.import_module("ticketing.blocking")

    with blocking.Client.from_env() as client:
        check_threads(client)
        check_renewal(client)
        # If eventlet leaves threads alone, a call blocks all greenlets, as any other wait for a thread does.
        if patch == "eventlet" or "gevent" in sys.modules:
            check_greenlets(client, sys.modules[module.split(".")[0]])

    # The program ends with an open client, whose release is still in the background.
    client = blocking.Client.from_env()
    holding = hold(client)
    next(holding)
    holding.close()
    return client


if __name__ == "__main__":
    left_open = main(*sys.argv[1:])
