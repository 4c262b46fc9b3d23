"""TLS and the settings of TCP connections."""
