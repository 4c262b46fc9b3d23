"""The dashboard's view of a cluster's servers, catalog and events."""
