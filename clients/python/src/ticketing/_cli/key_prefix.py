"""Warns about a key that lacks the prefix in TICKETING_KEY_PREFIX, which the command never adds."""

import os

from ticketing._cli.outcomes import PREFIX_VARIABLE, say, shown
from ticketing._cli.requests import AcquireRequest, AnyRequest, InspectRequest, RunRequest
from ticketing._core.arguments import wire_key


def warn_about_prefix(request: AnyRequest) -> None:
    """Print the warning even with `--quiet`, because such a key excludes no prefixed client."""
    prefix = os.fsencode(os.environ.get(PREFIX_VARIABLE, ""))
    if isinstance(request, RunRequest | AcquireRequest):
        keys = request.keys
    elif isinstance(request, InspectRequest):
        keys = (request.key,)
    else:
        return
    if key := next((key for key in map(wire_key, keys) if not key.startswith(prefix)), None):
        say(
            f"{PREFIX_VARIABLE} is {shown([prefix])}, but this command doesn't add it to"
            f" {shown([key])}; to share a key with clients that use the prefix, write"
            f" {shown([prefix + key])}"
        )
