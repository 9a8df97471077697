"""The Ticketing lock server."""

__version__ = "0.8.0"
