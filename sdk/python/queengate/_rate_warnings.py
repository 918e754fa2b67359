"""Warns when a rate limit delays a call of Celery or Django, because such calls often run inside a web request."""

from ._errors import QueengateError, RateLimitError
from ._transport import Transport


def warn_of_rate_limits(transport: Transport) -> None:
    """Makes a client log one warning for each limit that it waits for."""
    log = transport.log
    warned: set[str] = set()

    def on_retry(error: QueengateError) -> None:
        name = error.limit.name if error.limit else error.code
        if isinstance(error, RateLimitError) and name not in warned:
            warned.add(name)
            log.warning("calls are waiting for the limit %s; send less or raise the limit: %s", name, error)
        else:
            log.info("request failed; will retry: %s", error)

    transport.on_retry = on_retry
