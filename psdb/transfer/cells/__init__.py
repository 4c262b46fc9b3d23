"""Single cells and columns: how a value is written, and how its type is recovered."""
