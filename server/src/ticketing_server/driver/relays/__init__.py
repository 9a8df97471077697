"""Carries the bytes of clients that can't reach the leader, from a follower to the leader."""
