"""Cancels connecting, which 62287ab7 changed. Never adapt this program to a newer client."""

import asyncio
import logging

import ticketing


async def main() -> None:
    logging.getLogger("ticketing").addHandler(logging.NullHandler())
    try:
        async with asyncio.timeout(0.2) as limit:
            await ticketing.connect("ticketing+unix:///nonexistent/62287ab7", connect_for=60)
    except TimeoutError:
        pass
    assert limit.expired()

    async with ticketing.connect() as client, client.acquire("62287ab7/job") as ticket:
        assert ticket.token


asyncio.run(main())
