"""Asks whether a server ended a wait, which ff24fa34 added. Never adapt this program."""

import asyncio
import logging

import ticketing

KEY = "ff24fa34/job"
MISSING = "ticketing+unix:///nonexistent/ff24fa34"


async def is_ended_by_server(client: ticketing.Client) -> bool:
    try:
        async with client.acquire(KEY, wait_timeout=2):
            raise AssertionError("acquired a held key")
    except ticketing.WaitTimeoutError as error:
        return error.ended_by_server


async def main() -> None:
    logging.getLogger("ticketing").addHandler(logging.NullHandler())
    async with ticketing.connect() as holder, ticketing.connect() as other, holder.acquire(KEY):
        assert await is_ended_by_server(other)
    async with ticketing.connect(MISSING, lazy=True) as cut_off:
        assert not await is_ended_by_server(cut_off)


asyncio.run(main())
