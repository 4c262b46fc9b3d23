"""Offline repair of one member's data directory."""
