"""Celery's broker and result backend. Importing this package registers the URLs queengate+https:// and queengate+http://.

Its guide is at /docs/guides/celery on your gateway.
"""

from typing import Any

from celery.app.backends import BACKEND_ALIASES
from celery.signals import worker_init
from kombu.transport import TRANSPORT_ALIASES

from ._backend import Backend
from ._batch import batch_groups
from ._parents import batch_failure_checks
from ._transport import Transport

__all__ = ["Backend", "Transport"]


def _extend_worker(sender: Any, **_: object) -> None:
    from ._worker import extend_worker  # it imports Celery's worker, which producers do not need

    extend_worker(sender.app)


TRANSPORT_ALIASES["queengate"] = "queengate.celery:Transport"
BACKEND_ALIASES["queengate"] = "queengate.celery:Backend"
worker_init.connect(_extend_worker)
batch_groups()
batch_failure_checks(Backend)
