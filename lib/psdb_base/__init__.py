"""The bottom layer, free of I/O: errors, BSON, value ordering, paths, Extended JSON and limits."""
