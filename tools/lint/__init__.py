"""Checks the sources for what no ordinary linter knows."""
