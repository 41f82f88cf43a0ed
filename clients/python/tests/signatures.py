"""A program for ``mypy --strict``, which fails if an ignored error does not occur. It is never run."""

from __future__ import annotations

import asyncio

import ticketing.blocking


def with_the_blocking_client(client: ticketing.blocking.Client) -> str | None:
    @client.once(lambda pages: f"report/{pages}", per=60, on_skip=str)
    def report(pages: int) -> None: ...

    class Command:
        @client.once(lambda *_, **__: "command", per=60)
        def handle(self, *, pages: int = 1) -> None: ...

    report("1")  # type: ignore[arg-type]
    Command().handle(pages="1")  # type: ignore[arg-type]
    Command().handle()
    # A skipped call does not return the function's own type.
    skipped: str | None = report(pages=1)
    return skipped


async def with_asyncio(client: ticketing.Client) -> str | None:
    @client.once(lambda pages: f"report/{pages}", per=60, on_skip=str)
    async def report(pages: int) -> None: ...

    await report("1")  # type: ignore[arg-type]
    skipped: str | None = await asyncio.create_task(report(pages=1))
    return skipped
