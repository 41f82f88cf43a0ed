"""An application for uvicorn. It replies with the module of its event loop and a token."""

import asyncio

import ticketing

client = ticketing.Client.from_env()


async def app(scope, receive, send):
    async with client.lock("job", wait=60) as ticket:
        await ticket.renew()
        body = f"{type(asyncio.get_running_loop()).__module__} {ticket.token}"
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": body.encode()})
