"""The Ticketing lock server."""

__version__ = "0.5.0"
