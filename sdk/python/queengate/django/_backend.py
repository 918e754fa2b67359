"""The task backend: enqueues tasks and reads their results."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskResult
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone
from django.utils.json import normalize_json

from .._errors import QueengateError
from .._push import new_id
from ._cluster import Cluster, keeps_results
from ._messages import push
from ._record import Record


class Backend(BaseTaskBackend):
    """Runs Django's tasks on Queengate. Its OPTIONS are URL, KEY and RESULT_TTL."""

    supports_defer = True
    supports_async_task = True

    @property
    def supports_get_result(self) -> bool:
        return keeps_results(self.options)

    @cached_property
    def _cluster(self) -> Cluster:
        # Not in __init__, which runs when a task is imported, before the system checks can report a mistake.
        return Cluster(self.alias, self.options)

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        self.validate_task(task)
        record = Record(task=task.module_path, args=normalize_json(args), kwargs=normalize_json(kwargs), id=new_id(),
                        queue=task.queue_name, enqueued_at=timezone.now().isoformat(),
                        run_after=task.run_after and task.run_after.isoformat())
        queue, results = self._cluster.queue(task.queue_name), self._cluster.results
        # Unlike a transaction, both requests can be retried safely. A late copy must not overwrite a worker's record.
        results.save(record, expect=0)
        try:
            push(queue, self._cluster.horizon, record)
        except QueengateError as error:
            if error.outcome == "none":
                results.discard(record.id)
            raise
        result = record.result(task)
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        if not self.supports_get_result:
            raise NotImplementedError("this backend keeps no results, because its RESULT_TTL is 0")
        if not (record := self._cluster.results.load(str(result_id))[0]):
            raise TaskResultDoesNotExist(result_id)
        return record.result(record.load_task(self.alias))

    def check(self, **kwargs: object) -> list[checks.CheckMessage]:
        """Checks the settings without contacting the server."""
        messages = []
        try:
            Cluster(self.alias, self.options)
        except ImproperlyConfigured as error:
            messages.append(checks.Error(str(error), id="queengate.E001"))
        if not apps.is_installed("queengate.django"):
            messages.append(checks.Warning("The command queengate_worker is not available.",
                                           hint='Add "queengate.django" to INSTALLED_APPS.', id="queengate.W001"))
        return messages
