"""The donor and recipient roles of resharding, driven by `psdb_configsvr.resharding`."""
