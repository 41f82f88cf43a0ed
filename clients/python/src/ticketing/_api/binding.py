"""Ties a client and its tickets to one event loop at a time, and to one process."""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable

from .. import _forks
from .._backend import Backend
from .._call.nesting import Nesting
from .._errors import Closed
from .._lease.standby import Standby
from .._runner import INHERITED

#: The number of runs whose warnings a client does not repeat.
WARNED_RUNS_MAX = 64

_BINDINGS: weakref.WeakSet[Binding] = weakref.WeakSet()


class Binding:
    """What a client shares with its tickets."""

    def __init__(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        self._bound: tuple[asyncio.AbstractEventLoop, Backend] | None = None
        #: None if the event loop is the client's own, which the application cannot block.
        self.standby: Standby | None = Standby(create_backend)
        self.nesting = Nesting()
        #: The record keys of the last runs that got a warning from the server.
        self.warned_runs: deque[str] = deque(maxlen=WARNED_RUNS_MAX)
        self.is_closed = False
        _BINDINGS.add(self)

    def backend(self) -> Backend:
        """Returns the backend of the running event loop."""
        if self.is_closed:
            raise Closed("the client is closed")
        _forks.check()
        loop = asyncio.get_running_loop()
        if self._bound is not None:
            bound_loop, backend = self._bound
            if bound_loop is loop:
                return backend
            if not bound_loop.is_closed():
                raise RuntimeError("the client belongs to another event loop: create one client for each loop")
            backend.abandon()
        self._bound = loop, self._create_backend()
        return self._bound[1]

    def loop(self) -> asyncio.AbstractEventLoop:
        """Returns the event loop in which the client was last used. Any thread may call this after the first use."""
        assert self._bound is not None
        return self._bound[0]

    async def drain(self) -> None:
        if self._bound is not None:
            await self.backend().drain()

    async def close(self) -> None:
        _forks.check()
        try:
            if self._bound is not None and not self.is_closed:
                await self.backend().close()
        finally:
            self.is_closed = True
            if self.standby is not None:
                self.standby.close()


def _unbind_in_child() -> None:
    for binding in _BINDINGS:
        INHERITED.append((binding._bound, binding.standby))
        binding._bound = None
        binding.standby = binding.standby and Standby(binding._create_backend)


_forks.on_fork(_unbind_in_child)
