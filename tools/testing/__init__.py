"""Holds the support code that tests in several folders share."""
