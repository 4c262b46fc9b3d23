"""Files beside the log: data files, checkpoints, the manifest, snapshots."""
