"""The Ticketing lock server."""

__version__ = "0.11.0"
