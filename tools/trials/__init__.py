"""Tries packages, quickstarts and released programs as a user would."""
