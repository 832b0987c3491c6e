"""The queue jobs that this process holds, from their reservation to their end."""
