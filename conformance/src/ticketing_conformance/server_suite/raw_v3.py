"""A raw client for version 3 of the protocol."""

from typing import Any

from ticketing_spec import load_spec
from ticketing_spec.codec import encode, fingerprint, mac

from ticketing_conformance.server_suite.raw import RawConnection, Target

SPEC_V3 = load_spec("version3")

ACCEPTED = b"\x01"
REJECTED = b"\x00"
LIVE_NOWHERE = 0xFFFFFFFFFFFFFFFF

BAD_KEY = 1
BAD_LEASE = 2
NOT_ACTIVE = 3
NO_LEADER = 4
BAD_KEY_SET = 5
GROUP_MISMATCH = 6
BAD_TOKEN = 7


class RawV3Client(RawConnection):
    """A version 3 connection. Request ids begin at 1 on each connection."""

    spec = SPEC_V3
    greeting_bytes = 28

    def __init__(
        self, target: Target, secret: bytes, *, cluster_id: bytes | None = None, answer: bool = True
    ) -> None:
        super().__init__(target)
        self.secret = secret
        self.fingerprint = fingerprint(SPEC_V3, cluster_id)
        self.next_id = 1
        if answer:
            self.send_answer()
            assert self.receive_exactly(1) == ACCEPTED

    def answer_bytes(self) -> bytes:
        """Return the client's 32-byte response to the greeting."""
        return mac(SPEC_V3, self.secret, self.greeting, {"fingerprint": self.fingerprint})

    def send_answer(self) -> None:
        self.send_bytes(self.answer_bytes())

    def new_id(self) -> int:
        self.next_id += 1
        return self.next_id - 1

    def acquire(self, *keys: bytes, wait_s: int = 0, lease_s: int = 60) -> int:
        """Send an acquire request for one or more keys, and return its request id."""
        request_id = self.new_id()
        self.send_bytes(acquire_v3_bytes(request_id, *keys, wait_s=wait_s, lease_s=lease_s))
        return request_id

    def hold(self, *keys: bytes, wait_s: int = 60, lease_s: int = 60) -> int:
        """Acquire one or more keys, wait for the grant, and return the token."""
        granted = "granted" if len(keys) == 1 else "granted_set"
        request_id = self.acquire(*keys, wait_s=wait_s, lease_s=lease_s)
        token: int = self.expect(granted, request_id)["token"]
        return token

    def release(self, key: bytes, token: int) -> int:
        request_id = self.new_id()
        self.send("release", request_id=request_id, token=token, key=key)
        return request_id

    def release_set(self, *keys: bytes, token: int) -> int:
        request_id = self.new_id()
        self.send("release_set", request_id=request_id, token=token, keys=sorted(keys))
        return request_id

    def settle(self) -> None:
        """Wait until the server has handled all requests sent on this connection."""
        self.expect("not_held", self.release(b"no-such-ticket", LIVE_NOWHERE))

    def expect_quiet(self) -> None:
        """Check that the server has sent no unexpected frames."""
        self.settle()
        assert not self.unclaimed(), f"unexpected frames: {self.unclaimed()}"

    def expect_error(self, request_id: int, code: int) -> None:
        """Check that a request fails with the given error code.

        The connection must stay open.
        """
        assert self.expect("error", request_id)["code"] == code
        self.settle()

    def expect_bare_close(self) -> None:
        """Check that the server closes the connection without sending another frame."""
        assert not self.drain_until_end_or_reset()


def acquire_v3_bytes(request_id: int, *keys: bytes, wait_s: int = 0, lease_s: int = 60) -> bytes:
    """Encode an `acquire` frame for one key, or an `acquire_set` frame for several."""
    fields: dict[str, Any] = {"request_id": request_id, "wait_s": wait_s, "lease_s": lease_s}
    if len(keys) == 1:
        return encode(SPEC_V3, "client", "acquire", fields | {"key": keys[0]})
    return encode(SPEC_V3, "client", "acquire_set", fields | {"keys": sorted(keys)})
