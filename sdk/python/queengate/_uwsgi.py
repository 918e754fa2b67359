"""What the SDK must know about uWSGI.

Its master forks without resetting the GIL. If a thread holds or awaits the GIL at that moment, the new worker waits for that
thread forever. Calls in the master therefore run on their caller's thread.
"""

import logging
import sys


def in_master() -> bool:
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "worker_id"):
        return False
    return not any(getattr(uwsgi, role, lambda: 0)() for role in ("worker_id", "mule_id", "i_am_the_spooler"))


def warn_without_threads(log: logging.Logger, subject: str) -> None:
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        log.warning("%s stalls between web requests, because uWSGI's threads are off; pass --enable-threads", subject)
