"""Waits for a condition that no call reports."""

import time


def until(find):
    """Returns the first true result of `find`. Fails after two minutes."""
    deadline = time.monotonic() + 120
    while not (found := find()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return found
