"""Measures how much CPU time the host withholds from a virtual machine.

Linux calls this steal time. It delays every process, so latency tests print it with their results
to help tell a busy host from a slow server. It never excuses a missed limit.
"""

from pathlib import Path


class StealMeter:
    """Measures steal time over consecutive periods."""

    def __init__(self, path: Path = Path("/proc/stat")) -> None:
        """Start the first period."""
        self._path = path
        self._ticks = self._read()

    def lap(self) -> str:
        """Return the share of CPU time stolen in this period, such as "1.5%", and start a new one.

        Return "n/a" if the system doesn't report it.
        """
        before, self._ticks = self._ticks, self._read()
        total = sum(self._ticks) - sum(before)
        return f"{(self._ticks[-1] - before[-1]) / total:.1%}" if total else "n/a"

    def _read(self) -> list[int]:
        try:
            words = self._path.read_text(encoding="ascii").split()
        except FileNotFoundError:
            return []
        # Steal time is the eighth counter. The two after it are already included in the first two.
        return [int(word) for word in words[1:9]]
