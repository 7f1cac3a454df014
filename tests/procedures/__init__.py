"""Executes the manual's procedures as they are written."""
