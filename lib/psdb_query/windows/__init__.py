"""The window functions of `$setWindowFields`."""
