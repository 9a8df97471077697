"""Reads durations in the same forms as the server's commands, which `spec/durations.txt` lists."""

import re

_NAMES = {
    0.001: "ms msec msecs millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3_600: "h hr hrs hour hours",
    86_400: "d day days",
}
_UNIT_S = {name: seconds for seconds, names in _NAMES.items() for name in names.split()}
_PART = r"(?a)(\d{1,12}(?:\.\d{1,9})?|\.\d{1,9})\s*([A-Za-z]*)\s*"


def seconds_of(text: str) -> float:
    """Convert a duration such as `30`, `1.5s`, `5 min` or `1h30m` to seconds.

    Raise ValueError if the duration is invalid.
    """
    text = text.strip()
    parts = re.findall(_PART, text) if not re.sub(_PART, "", text) else []
    if len(parts) == 1 and not parts[0][1]:
        return float(parts[0][0])
    units_s = [_UNIT_S.get(unit, 0) for _, unit in parts]
    if not parts or 0 in units_s or units_s != sorted(set(units_s), reverse=True):
        raise ValueError(f"takes a time such as 30s, 500ms or 2m (got {text!r})")
    return sum(float(number) * _UNIT_S[unit] for number, unit in parts)
