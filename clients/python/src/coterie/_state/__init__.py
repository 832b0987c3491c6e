"""The state that a forked process would inherit: how the client finds it, and how a worker takes it over."""
