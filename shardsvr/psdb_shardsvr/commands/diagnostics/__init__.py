"""Commands that report statistics, hashes and profiling data."""
