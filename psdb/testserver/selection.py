"""The pytest options that apply to `psdb.mock`, which the plugin does not import."""

version: str | None = None
"""The value of `--psdb-mongodb-version` or its setting."""
scan_report = ""
"""The file of `--psdb-forbid-scans`."""
