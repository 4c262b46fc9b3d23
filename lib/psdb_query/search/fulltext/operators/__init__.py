"""The operators of `$search`. Each parser returns a function that finds the matches."""
