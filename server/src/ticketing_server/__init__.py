"""The Ticketing lock server."""

__version__ = "0.10.0"
