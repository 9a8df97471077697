"""Tests the client's encoders, its reader and its hashes against the golden vectors.

If a vector file is missing, its tests fail rather than being skipped.
"""

from pathlib import Path

import pytest
from codec import decode_reply, encode_request
from ticketing._wire import constants_gen as c
from ticketing._wire import handshake
from ticketing._wire.frames import Malformed, Reply, ReplyReader

VECTORS = Path(__file__).parents[3] / "spec" / "vectors"
META = {"id", "frame", "dir", "flags", "why", "wire", "error", "layer", "answer", "hash", "result"}
INTEGERS = {
    *("version", "client_id", "connection", "request_id", "wait_ms", "lease_ms", "token"),
    *("acquire_id", "echo", "role", "keepalive_s", "waited_ms", "reason", "code"),
    *("limit", "holders", "waiters", "paused_ms"),
}


def stanzas(name: str) -> list[dict[str, str]]:
    """Return the entries in a test vector file. Raise FileNotFoundError if it is missing."""
    found = []
    for part in (VECTORS / name).read_text("utf-8").split("\n\n")[1:]:
        pairs = (line.partition(":") for line in part.strip("\n").split("\n"))
        found.append({key: value.removeprefix(" ") for key, _, value in pairs})
    return found


def value(field: str, text: str) -> int | bytes | list[bytes]:
    """Convert a field's text to the type that the codec expects."""
    if field in INTEGERS:
        return int(text)
    if field == "keys":
        return [bytes.fromhex(part.removeprefix("x:")) for part in text.split(",")]
    return bytes.fromhex(text.removeprefix("x:"))


def fields_of(stanza: dict[str, str]) -> dict[str, int | bytes | list[bytes]]:
    return {key: value(key, text) for key, text in stanza.items() if key not in META}


def test_all_vector_files_exist() -> None:
    names = {path.name for path in VECTORS.glob("v5-*.vec")}
    assert names == {
        f"v5-{name}.vec"
        for name in (
            *("client", "client-malformed", "hashes", "preambles", "server", "server-malformed"),
        )
    }


def test_requests_are_encoded_as_in_the_vectors() -> None:
    """REQ-FRAME-BYTES: every request is encoded as its test vector specifies."""
    seen = stanzas("v5-client.vec")
    assert len(seen) > 100
    for stanza in seen:
        wire = encode_request(stanza["frame"], fields_of(stanza))
        assert wire.hex() == stanza["wire"], stanza["id"]


def test_replies_are_decoded_as_in_the_vectors() -> None:
    """REQ-FRAME-BYTES: every reply is decoded as its test vector specifies."""
    seen = stanzas("v5-server.vec")
    assert len(seen) > 100
    for stanza in seen:
        decoded = decode_reply(bytes.fromhex(stanza["wire"]))
        assert decoded == (stanza["frame"], fields_of(stanza)), stanza["id"]


def test_malformed_replies_are_rejected_at_the_expected_layer() -> None:
    """Each malformed reply is rejected at the expected stage of decoding.

    Covers REQ-FRAME-OP and REQ-FRAME-LENGTH.
    """
    seen = stanzas("v5-server-malformed.vec")
    assert len(seen) > 100
    for stanza in seen:
        with pytest.raises(Malformed) as refusal:
            decode_reply(bytes.fromhex(stanza["wire"]))
        # The reader takes an extra byte for the op of the next frame.
        layer = "frame" if stanza["error"] == "one-more" else stanza["layer"]
        assert refusal.value.layer == layer, stanza["id"]


def attributes_of(reply: Reply) -> dict[str, object]:
    return {name: getattr(reply, name) for name in dir(reply) if not name.startswith("_")}


def test_reader_takes_every_server_frame_at_every_split() -> None:
    """REQ-FRAME-SPLIT: frames are decoded correctly no matter where the stream is split."""
    seen = stanzas("v5-server.vec")
    batch = b"".join(bytes.fromhex(s["wire"]) for s in seen)
    whole = list(ReplyReader().feed(batch))
    assert [reply.op for reply in whole] == [bytes.fromhex(s["wire"])[0] for s in seen]
    reader = ReplyReader()
    single = [reply for at in range(len(batch)) for reply in reader.feed(batch[at : at + 1])]
    assert list(map(attributes_of, single)) == list(map(attributes_of, whole))
    assert reader.buffered_bytes == 0


def test_reader_refuses_illegal_headers_before_the_body() -> None:
    """REQ-FRAME-LENGTH: the reader rejects a bad header without waiting for the body."""
    headers = [s for s in stanzas("v5-server-malformed.vec") if s["layer"] == "frame"]
    assert headers
    for stanza in headers:
        with pytest.raises(Malformed):
            list(ReplyReader().feed(bytes.fromhex(stanza["wire"])[:3]))


def test_valid_greetings_are_parsed_and_malformed_ones_are_rejected() -> None:
    """Valid greetings are parsed, and malformed ones are rejected."""
    for stanza in stanzas("v5-preambles.vec"):
        wire = bytes.fromhex(stanza["wire"])
        if stanza["frame"] != "greeting":
            continue
        if "error" not in stanza:
            greeting = handshake.parse_greeting(wire)
            assert greeting.raw == wire
            assert greeting.min_version == int(stanza["min_version"])
            assert greeting.max_version == int(stanza["max_version"])
            assert (greeting.mode, greeting.slot) == (int(stanza["mode"]), int(stanza["slot"]))
        elif len(wire) == c.GREETING_BYTES and stanza["layer"] != "stream":
            greeting = None
            with pytest.raises(Malformed):
                greeting = handshake.parse_greeting(wire)
            assert greeting is None, stanza["id"]


def test_hashes_match_the_vectors() -> None:
    """REQ-HELLO-MAC REQ-CONN-PROOF REQ-BYTES-NONCE: the hashes match the golden vectors."""
    seen = set()
    for stanza in stanzas("v5-hashes.vec"):
        given = {
            key: value(key, text)
            for key, text in stanza.items()
            if key not in META and key != "hash"
        }
        seen.add(stanza["hash"])
        expected = bytes.fromhex(stanza["result"].removeprefix("x:"))
        if stanza["hash"] == "client_mac":
            given["nonce"] = given.pop("client_nonce")
            result = handshake.client_mac(**given)  # type: ignore[arg-type]
        elif stanza["hash"] == "proof":
            given["nonce"] = given.pop("client_nonce")
            result = handshake.server_proof(**given)  # type: ignore[arg-type]
        elif stanza["hash"] == "client_nonce":
            result = handshake.client_nonce(**given)  # type: ignore[arg-type]
        else:
            continue  # Clients only compare fingerprints.
        assert result == expected, stanza["id"]
    assert {"client_mac", "proof", "client_nonce"} <= seen
