"""Creates golden transcripts: the exact bytes expected on a scenario's connections.

A scenario is a test case in the identity suite. Its `peer` steps specify every field of every
frame, so the harness can encode the frames without running a client.
"""

import hashlib
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ticketing_spec.codec import Malformed, client_nonce, decode_preamble, encode, mac

from ticketing_conformance.adapters.languages import HARNESS_DIR
from ticketing_conformance.peers.scripted_server import ScriptedConnection
from ticketing_conformance.script.cases import Case, ScriptError, Step, expand_values
from ticketing_conformance.script.context import Arguments, Context, StepFailed
from ticketing_conformance.script.expressions import BadExpression, value_of
from ticketing_conformance.streams import Connection, Fields, the_spec
from ticketing_conformance.verbs.peer import Conversation, PeerVerbs

GOLDEN_DIR = HARNESS_DIR / "golden"
SECONDS = 3600.0


@dataclass(frozen=True)
class Transcript:
    """The bytes sent on each of a scenario's connections, earliest connection first.

    `up` contains the bytes from the client, and `down` contains the bytes from the server.
    """

    scenario: str
    up: tuple[bytes, ...]
    down: tuple[bytes, ...]

    @property
    def digest(self) -> str:
        """The SHA-256 hash of everything that the client sends."""
        return digest_of(self.up)

    def text(self) -> str:
        """Return the transcript in the file format used in `golden/`."""
        lines = [f"scenario: {self.scenario}", f"sha256: {self.digest}"]
        for number, (up, down) in enumerate(zip(self.up, self.down, strict=True), 1):
            lines += [f"connection: {number}", f"up: {up.hex()}", f"down: {down.hex()}"]
        return "\n".join(lines) + "\n"


def digest_of(streams: tuple[bytes, ...]) -> str:
    """Return a single SHA-256 hash that covers all the streams.

    Before hashing, each stream is prefixed with its length as an 8-byte integer.
    """
    total = hashlib.sha256()
    for stream in streams:
        total.update(len(stream).to_bytes(8, "big") + stream)
    return total.hexdigest()


class _PaperConnection(Connection):
    """A fake connection that writes to a transcript instead of a socket."""

    def send(self, data: bytes, cuts: object = (), gap_seconds: float = 0.0) -> None:
        """Append the server's bytes to the transcript, ignoring `cuts` and `gap_seconds`."""
        self.down.append(data)

    def hold(self) -> None:
        """Do nothing, because transcripts don't record delays or disconnections."""

    flush = reset = eof = close = hold


class _PaperPeer(PeerVerbs):
    """A variant of the `peer` commands that builds a transcript without running a client.

    Each frame that the script expects is added to the transcript as if a client had sent it.
    """

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.connections: list[_PaperConnection] = []
        self.openings: dict[str, Fields] = {}
        self._hellos: dict[str, int] = {}
        self._accepted: dict[str, int] = {}

    def _do_listen(self, arguments: Arguments) -> dict[str, Any]:
        name = arguments.text("as", "p")
        self._secrets[name] = arguments.data("secret", self._secrets.get(name, _SECRET))
        arguments.rest()
        return {}

    def _do_accept(self, arguments: Arguments) -> dict[str, Any]:
        server = arguments.word(1, "the name of a scripted server")
        number = self._accepted[server] = self._accepted.get(server, 0) + 1
        paper = _PaperConnection(number)
        self.connections.append(paper)
        secret = self._secrets[server]
        conversation = Conversation(_as_scripted(paper), secret)
        self._conversations[arguments.text("as", "k")] = conversation
        arguments.rest()
        return {}

    def _ignore(self, arguments: Arguments) -> None:
        arguments.rest()

    _do_refuse = _do_listen_again = _do_flush = _ignore
    _do_expect_nothing = _ignore

    def _do_expect_end(self, arguments: Arguments) -> dict[str, Any]:
        arguments.rest()
        return {}

    def expect_frame(
        self, conversation: Conversation, name: str, wanted: Fields, seconds: float
    ) -> Fields:
        """Encode a frame that the script expects from the client, and add it to the transcript."""
        fields = {key: value for key, value in wanted.items() if key not in ("of", "mac_right")}
        if name == "hello":
            fields = self._hello(conversation, str(wanted.get("of", "c")), fields)
        data = encode(the_spec(), "client", name, fields)
        conversation.connection.up.append(data)
        conversation.last = fields
        return fields

    def _hello(self, conversation: Conversation, client: str, fields: Fields) -> Fields:
        opening = self.openings[client]
        number = self._hellos[client] = self._hellos.get(client, 0) + 1
        seed = opening["seed"]
        assert isinstance(seed, bytes)
        offered = decode_preamble(the_spec(), "greeting", conversation.greeting)["max_version"]
        assert isinstance(offered, int)
        hello: Fields = {
            "version": min(the_spec().version, offered),
            "client_id": opening["client_id"],
            "connection": number,
            "client_nonce": client_nonce(the_spec(), seed, number),
            "label": opening["label"],
            **fields,
        }
        hello["mac"] = mac(the_spec(), conversation.secret, conversation.greeting, hello)
        conversation.hello = hello
        return hello


def _as_scripted(paper: _PaperConnection) -> ScriptedConnection:
    return paper  # type: ignore[return-value]


_SECRET = b"conformance-secret"


def make_transcript(case: Case) -> Transcript:
    """Return a scenario's golden transcript.

    Raises ScriptError if the script leaves any bytes unspecified.
    """
    context = Context(Path("/nonexistent"), SECONDS + 1e12)
    context.variables.update({name: value_of(value, {}) for name, value in case.parameters})
    peer = _PaperPeer(context)
    _walk(case, case.steps, context, peer)
    return Transcript(
        case.id.partition("/")[2],
        tuple(paper.up.whole() for paper in peer.connections),
        tuple(paper.down.whole() for paper in peer.connections),
    )


def _walk(case: Case, steps: tuple[Step, ...], context: Context, peer: _PaperPeer) -> None:
    for step in steps:
        try:
            if step.verb == "repeat":
                values = [str(value_of(word, context.variables)) for word in step.words[2:]]
                for value in expand_values(values):
                    context.variables[step.words[1]] = value_of(value, {})
                    _walk(case, step.block, context, peer)
            elif step.verb == "peer":
                values_of = {f.name: value_of(f.value, context.variables) for f in step.fields}
                peer.do(Arguments("peer", list(step.words[1:]), values_of))
            elif step.verb == "open":
                _remember_opening(step, context, peer)
        except (Malformed, KeyError, TypeError, StepFailed, BadExpression) as error:
            raise ScriptError(
                f"{case.path}:{step.line}: the golden transcript is left open here: {error}"
            ) from None


def _remember_opening(step: Step, context: Context, peer: _PaperPeer) -> None:
    identity = ("client_id", "seed", "label", "as")
    values = {
        item.name: value_of(item.value, context.variables)
        for item in step.fields
        if item.name in identity
    }
    name = str(values.pop("as", "c"))
    if set(values) != {"client_id", "seed", "label"}:
        raise StepFailed("an identity scenario must open with client_id, seed and label")
    label = values["label"]
    values["label"] = label.encode("ascii") if isinstance(label, str) else label
    peer.openings[name] = values


def golden_path(case: Case) -> Path:
    """Return the path of a scenario's golden transcript."""
    name = re.sub(r"[^A-Za-z0-9=,.-]", "_", case.id.partition("/")[2].replace("[", ".").rstrip("]"))
    return GOLDEN_DIR / f"{name}.txt"


def stale_transcripts(cases: list[Case]) -> dict[Path, str | None]:
    """Map the path of each outdated transcript file to the content it should have.

    If a file's scenario no longer exists, the content is None, which means that the file must be
    deleted.
    """
    wanted = {golden_path(case): make_transcript(case).text() for case in cases}
    changes: dict[Path, str | None] = {
        path: text
        for path, text in wanted.items()
        if not path.exists() or path.read_text(encoding="utf-8") != text
    }
    kept = set(GOLDEN_DIR.glob("*.txt")) if GOLDEN_DIR.is_dir() else set()
    changes.update(dict.fromkeys(kept - set(wanted)))
    return changes


def read_transcript(case: Case) -> Transcript:
    """Read a scenario's golden transcript from disk."""
    path = golden_path(case)
    up: list[bytes] = []
    down: list[bytes] = []
    for line in path.read_text(encoding="utf-8").splitlines():
        name, _, value = line.partition(": ")
        if name in ("up", "up:"):
            up.append(bytes.fromhex(value))
        elif name in ("down", "down:"):
            down.append(bytes.fromhex(value))
    return Transcript(path.stem, tuple(up), tuple(down))
