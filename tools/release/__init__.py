"""Sets the version, and builds and publishes the packages. See docs/internals/releasing.md."""
