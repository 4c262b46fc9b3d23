"""`psdb dashboard`: a web interface for monitoring a cluster and working with its data.

`server_monitor` polls one server, and `cluster_monitor` combines the results. `web` serves the
static files in `page/` and the calls in `api`, guarded by `origins` and `sessions`.
"""
