"""Scatter jobs: creating them, sending their input, and reading their results."""

from ._job import Job as Job  # Pickles of earlier releases name `coterie._jobs.Job`.
