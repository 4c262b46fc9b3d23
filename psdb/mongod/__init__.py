"""The `mongod` and `mongos` launchers, for tools that expect MongoDB's programs."""
