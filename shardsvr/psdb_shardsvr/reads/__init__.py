"""Parts of reads beside the planner: metadata, tailable cursors, large sorts."""
