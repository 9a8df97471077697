"""Emulated Debian machines with real systemd and Docker, for the tests in `deploy/machines`."""
