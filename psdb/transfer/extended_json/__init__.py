"""Reader and writer of Extended JSON."""
