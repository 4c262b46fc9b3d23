"""The entry point and health check of the container image, compatible with MongoDB's image."""
