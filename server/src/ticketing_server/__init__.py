"""The Ticketing lock server."""

__version__ = "0.4.0"
