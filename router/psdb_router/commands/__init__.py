"""Where each command goes, and the commands that the router runs itself."""
