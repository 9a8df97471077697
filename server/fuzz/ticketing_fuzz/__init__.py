"""Fuzz targets for all data that a server reads from the network or from disk. `./nox -s fuzz` runs
these targets, and those of `ticketingd` and the Rust client."""
