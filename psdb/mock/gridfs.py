"""The counterpart of `mongomock.gridfs`."""


def enable_gridfs_integration() -> None:
    """Do nothing: the clients are PyMongo's, with which GridFS works as it is."""
