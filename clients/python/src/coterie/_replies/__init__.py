"""What calls return, print, log and warn of, on its way from a worker to the user."""
