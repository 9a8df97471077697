"""A TCP relay for the tests: `python relay.py PORT DELAY_FILE HOST:PORT...`.

It passes connections to its targets in turn, as a load balancer does. While `DELAY_FILE` exists, it
adds the round trip that the file names, in seconds.
"""

import asyncio
import itertools
import sys
from contextlib import suppress
from pathlib import Path


def one_way_s(file: Path) -> float:
    try:
        return float(file.read_text()) / 2
    except FileNotFoundError, ValueError:
        return 0


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, file: Path) -> None:
    loop = asyncio.get_running_loop()
    queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while (item := await queue.get())[1]:
            await asyncio.sleep(item[0] - loop.time())
            writer.write(item[1])
        writer.close()

    delivering = asyncio.create_task(deliver())
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            queue.put_nowait((loop.time() + one_way_s(file), data))
    queue.put_nowait((0, b""))
    await delivering


async def main(port: str, file: str, *targets: str) -> None:
    turns = itertools.cycle(targets)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            replies, requests = await asyncio.open_connection(*next(turns).split(":"))
            delay = Path(file)
            await asyncio.gather(copy(reader, requests, delay), copy(replies, writer, delay))
        writer.close()

    await (await asyncio.start_server(forward, "0.0.0.0", int(port))).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
