"""Commands that back up, flush, rebuild and validate data."""
