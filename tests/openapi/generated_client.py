"""Uses every route through the client that `run` has generated as the package `ticketing_api`."""

import sys

from ticketing_api import AuthenticatedClient, models
from ticketing_api.api.default import (
    acquire,
    finish,
    holders,
    once,
    ready,
    release,
    renew,
)

client = AuthenticatedClient(sys.argv[1], token=sys.argv[2], raise_on_unexpected_status=True)
assert ready.sync(client=client).ready

grant = acquire.sync(client=client, body=models.AcquireRequest(key="generated", lease=30))
assert isinstance(grant, models.Grant), grant
refusal = acquire.sync(client=client, body=models.AcquireRequest(key="generated", lease=30))
assert refusal.code == "held", refusal
assert [holder.token for holder in holders.sync(client=client, key="generated").holders] == [grant.token]
assert renew.sync(client=client, body=models.RenewByHandle(handle=grant.handle, lease=200)).lease_ms == 200_000
assert release.sync(client=client, body=models.ReleaseByHandle(handle=grant.handle)).released

name = {"key": "generated", "holder": "me"}
grant = acquire.sync(client=client, body=models.AcquireRequest.from_dict({**name, "lease": "forever"}))
assert grant.lease_ms is None, grant
assert renew.sync(client=client, body=models.RenewByName(**name)).token == grant.token
assert release.sync(client=client, body=models.ReleaseByName(**name, token=grant.token)).released

job = models.OnceRequest(key="generated", id="1", remember=3600)
run = once.sync(client=client, body=job)
assert finish.sync(client=client, body=models.FinishRequest(handle=run.handle, ok=True)).outcome == "ok"
assert once.sync(client=client, body=job).record.outcome == "ok"
