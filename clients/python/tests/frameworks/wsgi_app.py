"""An application for gunicorn. It uses the client before the workers are forked, and replies with a token."""

import os

import ticketing.blocking

client = ticketing.blocking.Client.from_env()
client.wait_ready(60)
MASTER = os.getpid()


def app(environ, start_response):
    with client.lock("job", wait=60) as ticket:
        ticket.renew()
        start_response("200 OK", [])
        return [f"{'master' if os.getpid() == MASTER else 'worker'} {ticket.token}".encode()]
