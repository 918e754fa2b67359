"""Queue settings, and their names and units on the server."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from ._errors import seconds


@dataclass(frozen=True)
class QueueSettings:
    """A queue's settings."""

    lease: timedelta
    """The lease of pops that ask for none. This SDK always asks."""
    retry_limit: int
    """Retries before a message becomes a dead letter."""
    max_deliveries: int
    """Expired leases before a message becomes a dead letter; 0 means no limit."""
    retry_backoff: timedelta
    """The delay before the first retry, unless the consumer has a backoff of its own."""
    retry_backoff_max: timedelta
    dedup_window: timedelta
    """How long a transaction id is remembered."""
    delivery_delay: timedelta
    """How long each message waits before its first delivery."""
    retention: timedelta
    """The age at which messages are deleted, consumed or not; 0 means never."""
    completed_retention: timedelta
    """The age at which consumed messages are deleted; 0 means never."""
    encryption_enabled: bool
    namespace: str
    task: str
    unordered: bool = False
    """Messages of one partition are handled in parallel, and a retry delays no other. It cannot be turned off again."""
    max_batch: int = 0
    """With `unordered`, the most messages per pop; 1 unless set."""
    max_leases: int = 0
    """With `unordered`, the most leases per partition and group; 0 means no limit."""
    rate_limit: str = ""
    """With `unordered`, the most deliveries per partition and group, such as "10/s" or "100/15m"; empty for no limit."""


# Each setting's name on the server and, for a duration, its units per second.
OPTIONS = {
    "lease": ("leaseTime", 1), "retry_limit": ("retryLimit", 0), "max_deliveries": ("maxDeliveries", 0),
    "retry_backoff": ("retryBackoffMs", 1000), "retry_backoff_max": ("retryBackoffMaxMs", 1000),
    "dedup_window": ("dedupWindowSeconds", 1), "delivery_delay": ("delayedProcessing", 1),
    "retention": ("retentionSeconds", 1),
    "completed_retention": ("completedRetentionSeconds", 1), "encryption_enabled": ("encryptionEnabled", 0),
    "namespace": ("namespace", 0), "task": ("task", 0),
    "unordered": ("unordered", 0), "max_batch": ("maxBatch", 0), "max_leases": ("maxLeases", 0),
    "rate_limit": ("rateLimit", 0),
}
_PERIODS = ("retentionSeconds", "completedRetentionSeconds")


def encode_settings(arguments: Mapping[str, Any]) -> dict[str, object]:
    return {option: math.ceil(seconds(value, name) * scale) if scale else value
            for name, (option, scale) in OPTIONS.items() if (value := arguments[name]) is not None}


def sets_retention(changes: Mapping[str, object]) -> bool:
    return any(changes.get(period) for period in _PERIODS)


def with_retention_switch(changes: Mapping[str, object], stored: Mapping[str, Any]) -> dict[str, object]:
    """The server has one switch for both periods. An inactive period is cleared, or it would begin to delete messages."""
    return {**inactive_periods(stored), **changes, "retentionEnabled": True}


def inactive_periods(options: Mapping[str, Any]) -> dict[str, int]:
    """Returns 0 for each period that is stored but has no effect."""
    return {} if options.get("retentionEnabled") else {period: 0 for period in _PERIODS if options.get(period)}


def decode_settings(options: Mapping[str, Any]) -> QueueSettings:
    options = {**options, **inactive_periods(options)}
    values: dict[str, Any] = {name: timedelta(seconds=options[option] / scale) if scale else options[option]
                              for name, (option, scale) in OPTIONS.items() if option in options}
    return QueueSettings(**values)
