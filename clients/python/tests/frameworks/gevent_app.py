"""A program under gevent, with Django and two clients. It exits with 0 if all of it works."""

from gevent import monkey

monkey.patch_all()

import os
import time

import django.conf
import django.db
import gevent

import ticketing.blocking

django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
names = {**os.environ, "TICKETING_ADDRS": os.environ["TICKETING_ADDRS"].replace("127.0.0.1", "localhost")}
clients = [ticketing.blocking.Client.from_env(names) for _ in range(2)]


def query(client):
    with client.lock("job", wait=60), django.db.connection.cursor() as cursor:
        gevent.sleep(0.01)
        cursor.execute("select 1")


gevent.joinall([gevent.spawn(query, client) for client in 3 * clients], raise_error=True)

with clients[0].lock("job", wait=60, lease=4):
    with gevent.Timeout(0.1, False):
        clients[1].acquire("job", wait=60, lease=30)
    # Longer than the lease, and without yielding to other greenlets.
    until = time.monotonic() + 5
    while time.monotonic() < until:
        monkey.get_original("time", "sleep")(0.05)
query(clients[1])
for client in clients:
    client.close()
