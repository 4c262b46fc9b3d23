"""`psdb undo`, which reverses a command or a range of writes. Start with `procedure`."""
