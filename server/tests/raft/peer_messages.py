"""Builds the messages that a test sends to node 1, with defaults for the incidental fields."""

from functools import partial

from ticketing_server.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    VoteReply,
    VoteRequest,
)

append = partial(Append, sender=2, to=1, commit=0, round=1)
acceptance = partial(AppendReply, to=1, accepted=True, hint_index=0, hint_term=0, round=1)
rejection = partial(AppendReply, to=1, accepted=False, hint_index=0, hint_term=0, round=1)
heartbeat = partial(Heartbeat, to=1, commit=0, round=1)
heartbeat_reply = partial(HeartbeatReply, to=1)
vote_request = partial(VoteRequest, to=1, pre=False, transfer=False)
vote = partial(VoteReply, to=1, pre=False, granted=True)
