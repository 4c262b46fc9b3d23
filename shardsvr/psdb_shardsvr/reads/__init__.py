"""Special read paths: the oplog, tailable cursors, time series buckets, `$meta`, `returnKey`."""
