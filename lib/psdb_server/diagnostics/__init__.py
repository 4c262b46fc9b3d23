"""Counters, metrics, log verbosity and information about the host."""
