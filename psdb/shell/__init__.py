"""`psdb shell`: a minimal interactive shell for querying and modifying data."""
