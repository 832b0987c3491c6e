"""main.py edits this module."""


def number():
    return 1
