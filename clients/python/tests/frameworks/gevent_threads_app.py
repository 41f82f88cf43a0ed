"""A program under gevent that keeps the system's threads. It exits with 0 if all of it works."""

from gevent import monkey

monkey.patch_all(thread=False)

import threading

import gevent

import ticketing.blocking

done = []


def work():
    with client.lock("job", wait=60):
        gevent.sleep(0.01)
    done.append(True)


with ticketing.blocking.Client.from_env() as client:
    gevent.joinall([gevent.spawn(work) for _ in range(3)], raise_error=True)
    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
assert len(done) == 4
