"""Checks that the bytes that clients sent during a case follow the protocol."""

from ticketing_spec.codec import Malformed

from ticketing_conformance.script.context import Capture, StepFailed
from ticketing_conformance.streams import Fields, cut, read_piece

VERSION5_FRAMES = ("acquire_limited", "inspect")


def check_captures(captures: list[Capture]) -> None:
    """Raise StepFailed if a client sent anything that violates the protocol."""
    for capture in captures:
        if not capture.framed:
            continue
        pieces, rest = cut("client", capture.connection.up.whole())
        where = f"connection {capture.connection.number} of {capture.name}"
        hello: Fields = {}
        for number, piece in enumerate(pieces):
            try:
                name, fields = read_piece("client", number, piece)
            except Malformed as error:
                raise StepFailed(f"{where}: the client sent {piece.hex()}: {error}") from None
            if (name == "hello") != (number == 0):
                raise StepFailed(f"{where}: frame {number + 1} of the client is {name}")
            hello = hello or fields
            if name in VERSION5_FRAMES and hello["version"] == 4:
                raise StepFailed(f"{where}: the client sent {name} after a version 4 hello")
        if rest and capture.connection.up.ended == "eof":
            raise StepFailed(f"{where}: the client's stream ends with half a frame: {rest.hex()}")
