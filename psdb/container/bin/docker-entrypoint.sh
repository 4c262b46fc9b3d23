#!/bin/sh
# The entry point under its name in MongoDB's image, for scripts that wrap it.
exec python -P -m psdb.container "$@"
