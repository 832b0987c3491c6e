"""The program that runs calls on a node. It imports nothing that connects to a cluster, so that it starts quickly."""
