"""A client that holds renewed default locks, and keeps asking for new ones.

For each line of input, it waits for a grant, renews its locks, and prints a report as JSON.
"""

import itertools
import json
import sys
import threading
import time

import ticketing.sync

HELD = [f"{sys.argv[1]}/{number}" for number in range(10)]


class Asker(threading.Thread):
    """Takes and releases new keys, and tries those that must stay held."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.granted = threading.Event()
        self.tokens: list[int] = []
        self.stolen: set[str] = set()
        self.longest_pause_s = 0.0

    def run(self) -> None:
        with ticketing.sync.connect() as client:
            granted_s = time.monotonic()
            for number, key in enumerate(itertools.cycle(HELD)):
                try:
                    with client.acquire(f"new/{number}") as ticket:
                        self.tokens.append(ticket.token)
                    before_s, granted_s = granted_s, time.monotonic()
                    self.longest_pause_s = max(self.longest_pause_s, granted_s - before_s)
                    self.granted.set()
                    if stolen := client.try_acquire(key):
                        self.stolen.add(key)
                        stolen.release()
                except ticketing.TicketingError as error:
                    print(f"lock user: {error}", file=sys.stderr, flush=True)
                time.sleep(0.2)


def is_kept(ticket: ticketing.sync.Ticket) -> bool:
    try:
        ticket.extend()
    except ticketing.LostError:
        return False
    return True


def main() -> None:
    with ticketing.sync.connect() as client:
        tickets = [client.acquire(key) for key in HELD]
        asker = Asker()
        asker.start()
        for _ in sys.stdin:
            asker.granted.clear()
            has_grant = asker.granted.wait(600)
            tokens = asker.tokens.copy()
            report = {
                "has_grant": has_grant,
                "lost": [ticket.key for ticket in tickets if not is_kept(ticket)],
                "stolen": sorted(asker.stolen),
                "tokens_rise": tokens == sorted(set(tokens)),
                "longest_pause_s": round(asker.longest_pause_s, 1),
            }
            asker.longest_pause_s = 0.0
            print(json.dumps(report), flush=True)


if __name__ == "__main__":
    main()
