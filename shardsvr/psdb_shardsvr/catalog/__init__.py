"""The catalog: collection access, collection options and cluster-wide settings."""
