"""Shared by the tests. They need a real server, named by URL and KEY; TestPython in sdk/conformance starts one."""

import os
import uuid

# An IP address would skip name resolution, which needs threads.
URL = os.environ["URL"] = os.environ["URL"].replace("127.0.0.1", "localhost")
KEY = os.environ["KEY"]
PATIENCE = 60


def unique():
    """Returns a name that no other test uses."""
    return uuid.uuid4().hex
