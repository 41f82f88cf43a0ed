"""Runs one row inside the namespaces that `run` has made. Prints each client's failure, or null, and its figures as JSON."""

import json
import sys

from scenarios import Trial
from table import ROWS

trial = Trial()
ROWS[sys.argv[1]](trial)
print(json.dumps({client.name: [trial.failures.get(client.name), client.figures] for client in trial.clients}))
