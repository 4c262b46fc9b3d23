"""Reaching a server, as the tools do."""
