"""How long a failed message waits for its retry."""

import math
import random

from ._lease import Delivery


def default_backoff(delivery: Delivery, failures: int) -> float | None:
    """Returns 2, 6, 18, 54, then 60 seconds, each up to a quarter longer, or None if the queue has its own backoff."""
    if delivery.fields.get("retryBackoffMs"):
        return None
    return min(2 * math.pow(3, min(failures, 5) - 1), 60) * random.uniform(1, 1.25)
