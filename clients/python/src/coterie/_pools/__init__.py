"""Runs calls as the shards of jobs, for executors, pools and durable maps."""
