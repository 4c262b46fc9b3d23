"""The flags and the configuration file of a server."""
