#!/bin/sh
# A Slurm job that lends its cores to a cluster until its time ends. `coterie` must be in the PATH.
#   (umask 077 && coterie token join --expires 24h >token)
#   sbatch --cpus-per-task 8 --time 4:00:00 slurm-worker.sh token
# The worker does not see the job's memory limit (--mem), so Slurm may kill shards that need more.
# The signal gives the worker time to leave before Slurm ends all its processes.
#SBATCH --job-name=coterie --signal=B:TERM@30
exec coterie join --batch - <"$1"
