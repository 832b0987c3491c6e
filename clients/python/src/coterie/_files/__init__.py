"""The user's files: listing and packing them, and installing those that come back."""
