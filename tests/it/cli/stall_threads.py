"""Stops the threads whose ids are its arguments, until their process ends."""

import contextlib
import ctypes
import os
import sys

PTRACE_SEIZE, PTRACE_INTERRUPT = 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000  # __WALL

libc = ctypes.CDLL(None, use_errno=True)
for thread in map(int, sys.argv[1:]):
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None) != 0:
            sys.exit(f"cannot stop thread {thread}: {os.strerror(ctypes.get_errno())}")
    os.waitpid(thread, WAIT_FOR_THREADS)
print("stalled", flush=True)

# The parent learns of the process's end only after the tracer has reaped these threads.
with contextlib.suppress(ChildProcessError):
    while True:
        os.waitpid(-1, WAIT_FOR_THREADS)
