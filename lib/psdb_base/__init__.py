"""Floor 1: values without I/O: errors, BSON, order, paths, Extended JSON lines, limits."""
