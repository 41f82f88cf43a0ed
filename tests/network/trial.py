"""Runs one row inside the namespaces that `run` has made. Prints each client's failure, or null, as JSON."""

import json
import sys

from scenarios import Trial
from table import OUTAGES, TABLE

trial = Trial()
(TABLE | OUTAGES)[sys.argv[1]](trial)
print(json.dumps({client.name: trial.failures.get(client.name) for client in trial.clients}))
