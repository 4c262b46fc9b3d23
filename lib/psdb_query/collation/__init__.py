"""Collations: locale-aware string comparison through sort keys."""
