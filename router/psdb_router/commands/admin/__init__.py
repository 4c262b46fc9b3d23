"""Handlers of the administrative commands, which the router runs itself."""
