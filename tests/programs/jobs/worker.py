#!/usr/bin/python3
"""Needs its child to clean up, and gives up at a second TERM, as Terraform does."""

import os
import signal
import subprocess
import time
from pathlib import Path


def stop(*_: object) -> None:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(1))
    time.sleep(2)
    child.communicate(b"\n")
    os._exit(0)


child = subprocess.Popen(["sh", "-c", "read -r line && : >cleaned"], stdin=subprocess.PIPE)
signal.signal(signal.SIGTERM, stop)
Path("ready").touch()
time.sleep(600)
