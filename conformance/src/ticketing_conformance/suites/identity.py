"""The identity suite: the same script must produce the same bytes in every language.

The script first runs against a scripted server, and the recorded streams are compared with the
golden transcript. If the case has the `real` flag, the script then runs again against the real
server.
"""

import tempfile
from pathlib import Path

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.results import Result, stream_texts
from ticketing_conformance.runner import Outcome, Run
from ticketing_conformance.script.cases import Case
from ticketing_conformance.suites.golden import Transcript, digest_of, read_transcript
from ticketing_conformance.suites.kaitai import second_opinion
from ticketing_conformance.suites.resources import Tools
from ticketing_conformance.verbs.real_peer import RealPeer

SUITE = "identity"
REAL_FLAG = "real"


def run_scripted(case: Case, language: Language, api: str, tools: Tools) -> Result:
    """Run a scenario against a scripted server.

    The recorded traffic must match the scenario's golden transcript.
    """
    golden = read_transcript(case)
    with tempfile.TemporaryDirectory(prefix="ticketing-identity-") as directory:
        outcome = Run(case, language, api, tools.adapters, tools.servers, Path(directory)).run()
    streams = second_opinion(tools.kaitai, outcome)
    captures = outcome.captures
    up = tuple(capture.connection.up.whole() for capture in captures)
    down = tuple(capture.connection.down.whole() for capture in captures)
    outcome.failure = outcome.failure or difference(golden, up, down)
    result = _result(outcome)
    result.digest, result.kaitai_streams = digest_of(up), streams
    for stream in result.streams:
        expected = golden.up if stream.direction == "up" else golden.down
        if stream.connection <= len(expected):
            stream.expected_hex = expected[stream.connection - 1].hex()
    return result


def run_real(case: Case, language: Language, api: str, tools: Tools) -> Result:
    """Run a scenario against the real server."""
    with tempfile.TemporaryDirectory(prefix="ticketing-identity-") as directory:
        run = Run(case, language, api, tools.adapters, tools.servers, Path(directory))
        run.replace_family("peer", RealPeer(run.context, tools.servers))
        outcome = run.run()
    streams = second_opinion(tools.kaitai, outcome)
    result = _result(outcome)
    result.kaitai_streams = streams
    return result


def _result(outcome: Outcome) -> Result:
    result = Result("", "", "", outcome.verdict, reason=outcome.failure)
    if outcome.failure:
        result.transcript = outcome.transcript
        result.streams = stream_texts(outcome.captures)
        result.log = outcome.adapter_log
    else:
        result.captured = stream_texts(outcome.captures)
    return result


def difference(golden: Transcript, up: tuple[bytes, ...], down: tuple[bytes, ...]) -> str:
    """Describe the first difference between the recorded streams and the golden transcript.

    Return "" if there is no difference.
    """
    if len(up) != len(golden.up):
        return f"{len(up)} connections were made, expected {len(golden.up)}"
    for way, streams, expected in (("sent", up, golden.up), ("received", down, golden.down)):
        for number, (got, wanted) in enumerate(zip(streams, expected, strict=True), 1):
            if got == wanted:
                continue
            at = next(
                (i for i, (a, b) in enumerate(zip(got, wanted, strict=False)) if a != b),
                min(len(got), len(wanted)),
            )
            return (
                f"what the client {way} on connection {number} differs from byte {at} on:"
                f" {got[at : at + 24].hex() or 'its end'} instead of"
                f" {wanted[at : at + 24].hex() or 'its end'}"
            )
    return ""
