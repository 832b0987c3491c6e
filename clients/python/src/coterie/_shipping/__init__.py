"""Prepares what workers need: pickled calls, the user's modules and data, packages and an interpreter."""
