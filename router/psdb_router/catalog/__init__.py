"""What the router knows of the cluster: routes, chunks, views, and which shards a query is for."""
