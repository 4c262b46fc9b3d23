"""Fail points: faults that tests inject when `enableTestCommands` is set."""
