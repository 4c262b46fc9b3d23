"""The fast path for single-document commands that match a request template."""
