"""The time that this machine takes for a sync and for a round trip: medians in microseconds."""

import multiprocessing
import os
import socket
import statistics
import subprocess
import tempfile
import time

from servers import TARGET

REPEATS = 1000
WRITE_BYTES = 512


def median_microseconds(step):
    times = []
    for number in range(REPEATS):
        began = time.perf_counter()
        step(number)
        times.append(time.perf_counter() - began)
    return 1e6 * statistics.median(times)


def sync():
    """A write over bytes that are on the disk already, and its fdatasync."""
    with tempfile.TemporaryFile(dir=TARGET, buffering=0) as file:
        for _ in range(REPEATS):
            file.write(bytes(WRITE_BYTES))
        os.fsync(file)

        def step(number):
            os.pwrite(file.fileno(), b"x" * WRITE_BYTES, number * WRITE_BYTES)
            os.fdatasync(file)

        return median_microseconds(step)


def three_syncs():
    """The same in three processes at once, as three nodes on one disk do it."""
    with multiprocessing.Pool(3) as pool:
        return statistics.median(pool.starmap(sync, [()] * 3))


def round_trip():
    """One byte over loopback TCP to another process and back."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname())
        far, _ = listener.accept()
    with far, subprocess.Popen(["cat"], stdin=far, stdout=far), near:
        return median_microseconds(lambda _: near.send(b"x") and near.recv(1))
