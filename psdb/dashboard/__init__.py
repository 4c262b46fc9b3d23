"""`psdb dashboard`: a web interface for monitoring a cluster and browsing its data.

`server_monitor` polls one server, and `cluster_monitor` combines the results. `web` serves the
static files in `page/` and the JSON calls in `api`, guarded by `origins` and `sessions`.
"""
