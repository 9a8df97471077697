"""Deals with the program around the client: its threads, tasks, logger, variables and files."""
