"""Finds a cluster, and gets requests to it through failures of nodes and of the network."""
