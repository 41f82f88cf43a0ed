"""Makes ``help`` on a call show its options, which are described once, in the class that lists them."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import TypeVar

Method = TypeVar("Method", bound=Callable[..., object])


def shows(options: type) -> Callable[[Method], Method]:
    """Returns a decorator that appends the docstring of ``options`` to that of a method."""

    def append(method: Method) -> Method:
        # `python -OO` removes docstrings.
        if method.__doc__ and options.__doc__:
            method.__doc__ = f"{inspect.cleandoc(method.__doc__)}\n\n{inspect.cleandoc(options.__doc__)}"
        return method

    return append
