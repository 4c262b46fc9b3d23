"""Collections and settings: options, kinds of collections, what the cluster is set to."""
