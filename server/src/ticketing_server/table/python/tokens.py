"""Creates fencing tokens as 8-byte strings, so that they can be copied directly into replies."""

from struct import Struct

_TOKENS_PER_BLOCK = 1024
_TOKENS_END = 1 << 64
_TOKEN_NUMBERS = Struct(f">{_TOKENS_PER_BLOCK}Q")
_TOKEN_BYTES = Struct("8s" * _TOKENS_PER_BLOCK)


class Tokens:
    """Provides fencing tokens in ascending order. Subclasses get the next token with
    `_tokens.pop()`. If `_tokens` is empty, they must call `_mint` first."""

    def __init__(self, first_token: int) -> None:
        self.oldest_token = first_token
        """Lower tokens are from before the table's data was created. 0 if that is unknown.

        It is used only for a warning, so it isn't part of the image.
        """
        self._next_token = first_token
        self._tokens: list[bytes] = []

    @property
    def next_token(self) -> int:
        """The next fencing token to be issued."""
        return self._next_token - len(self._tokens)

    def _mint(self) -> None:
        """Generate the next block of tokens.

        They are stored in descending order, so that `pop` returns the lowest first.
        """
        first = self._next_token
        if first >= _TOKENS_END:
            raise OverflowError("all tokens have been used")
        self._next_token = end = min(first + _TOKENS_PER_BLOCK, _TOKENS_END)
        numbers = range(end - 1, first - 1, -1)
        if len(numbers) == _TOKENS_PER_BLOCK:
            self._tokens[:] = _TOKEN_BYTES.unpack(_TOKEN_NUMBERS.pack(*numbers))
        else:
            self._tokens[:] = [number.to_bytes(8, "big") for number in numbers]

    def skip_tokens_to(self, floor: int) -> None:
        """Skip all tokens below `floor`, so that they are never issued."""
        skipped = floor - self.next_token
        if skipped > 0:
            if self.next_token == 1:
                self.oldest_token = floor
            self._tokens.clear()
            self._next_token = floor
