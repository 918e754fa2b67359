"""The spans of OpenTelemetry's messaging conventions; docs/guides/job-tracing.md lists them.

OpenTelemetry is optional. It is imported only after the application has set a tracer provider, so its objects are Any.
"""

import importlib
import logging
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from yarl import URL

from ._errors import Later, QueengateError
from ._trace_headers import HeaderAccess, with_trace
from ._version import __version__

_Headers = Mapping[str, str] | None
Outgoing = tuple[str, str | None, _Headers]
"""The queue, partition and headers of a pushed item or a timer."""

_ACCESS = HeaderAccess()


class Span:
    """A started span. `with` makes it current and ends it. This base class does nothing, for use without tracing."""

    def inject(self, headers: _Headers) -> _Headers:
        """Returns a message's headers with this span in them."""
        return headers

    def activate(self) -> None:
        """Makes the span current for the rest of the running task or copied context."""

    def set_message_id(self, message_id: str | None) -> None:
        """Records the id that the server has given to a single message."""

    def end(self, error: BaseException | None = None) -> None:
        """Ends the span. Any error but Later marks it as failed."""

    def __enter__(self) -> "Span":
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        pass


NO_SPAN = Span()


class _Guard:
    """Keeps the errors of the application's propagators, samplers and span processors from failing a job."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._logged = False

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, Exception):
            return False
        if not self._logged:
            self._logged = True
            self._log.warning("OpenTelemetry failed; traces may be incomplete (logged once): %r", error)
        return True


class _OpenTelemetry:
    def __init__(self, log: logging.Logger) -> None:
        self.guard = _Guard(log)
        self.trace: Any = importlib.import_module("opentelemetry.trace")
        self.context: Any = importlib.import_module("opentelemetry.context")
        self.propagate: Any = importlib.import_module("opentelemetry.propagate")
        self.tracer = self.trace.get_tracer("queengate", __version__)

    def extract(self, headers: _Headers) -> Any:
        """Returns the current context, with the span that the headers name, or none, in place of its own."""
        base = self.trace.set_span_in_context(self.trace.INVALID_SPAN)
        if headers:
            with self.guard:
                return self.propagate.extract(headers, base, _ACCESS)
        return base

    def span_context(self, context: Any) -> Any:
        found = self.trace.get_current_span(context).get_span_context()
        return found if found.is_valid else None

    def creation_context(self, headers: _Headers) -> Any:
        return self.span_context(self.extract(headers)) if headers else None


class _LiveSpan(Span):
    def __init__(self, otel: _OpenTelemetry, span: Any, parent: Any) -> None:
        self._otel = otel
        self._span = span
        self._context = otel.trace.set_span_in_context(span, parent)
        self._headers: dict[str, str] = {}

    def inject(self, headers: _Headers) -> _Headers:
        if not self._headers:
            with self._otel.guard:
                self._otel.propagate.inject(self._headers, self._context, _ACCESS)
        return with_trace(headers or {}, self._headers)

    def activate(self) -> None:
        self._token = self._otel.context.attach(self._context)

    def set_message_id(self, message_id: str | None) -> None:
        if message_id:
            self._span.set_attribute("messaging.message.id", message_id)

    def end(self, error: BaseException | None = None) -> None:
        if error is not None and not isinstance(error, Later):
            code = error.code if isinstance(error, QueengateError) else None
            with self._otel.guard:
                self._span.record_exception(error)
                self._span.set_attribute("error.type", code or type(error).__qualname__)
                self._span.set_status(self._otel.trace.Status(self._otel.trace.StatusCode.ERROR, str(error)))
        with self._otel.guard:
            self._span.end()

    def __enter__(self) -> Span:
        self.activate()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._otel.context.detach(self._token)
        self.end(error)


class Tracer:
    """Starts a client's spans once the application has set a tracer provider, which it may do at any time."""

    def __init__(self, url: URL, log: logging.Logger, enabled: bool) -> None:
        self._server = {"server.address": url.host, "server.port": url.port}
        self._log = log
        self._enabled = enabled
        self._active = False

    def is_active(self) -> bool:
        if self._active or not self._enabled or (trace := sys.modules.get("opentelemetry.trace")) is None:
            return self._active
        # Frameworks import OpenTelemetry even if nothing traces. The variable is a shortcut for that case, in which
        # get_tracer_provider reads the environment. The function is missing while another thread imports the module.
        if getattr(trace, "_TRACER_PROVIDER", True) is None or not hasattr(trace, "get_tracer_provider"):
            return False
        if not isinstance(trace.get_tracer_provider(), (trace.ProxyTracerProvider, trace.NoOpTracerProvider)):
            try:
                self._otel, self._active = _OpenTelemetry(self._log), True
            except Exception as error:  # such as an unknown name in OTEL_PROPAGATORS
                self._enabled = False
                self._log.warning("cannot load OpenTelemetry; messages are not traced: %r", error)
        return self._active

    def send(self, messages: Iterable[Outgoing]) -> Span:
        """Starts the span of a call that stores messages. Those that already name a span keep it, and are linked."""
        if not self.is_active() or not (listed := list(messages)):
            return NO_SPAN
        queues, partitions, headers = zip(*listed)
        own = [self._otel.creation_context(each) for each in headers]
        attributes = ({"messaging.destination.partition.id": partitions[0]} if len(listed) == 1
                      else {"messaging.batch.message_count": len(listed)})
        queue = queues[0] if len(set(queues)) == 1 else None
        return self._start("send", queue, "CLIENT" if all(own) else "PRODUCER", attributes, own)

    def create(self, queue: str, partition: str | None, headers: _Headers) -> _Headers:
        """Gives a message of a transaction its own span, and returns its headers with that in them."""
        if not self.is_active() or self._otel.creation_context(headers):
            return headers
        with self._start("create", queue, "PRODUCER", {"messaging.destination.partition.id": partition}, []) as span:
            return span.inject(headers)

    def process(self, message: Mapping[str, Any]) -> Span:
        """Starts the span of one attempt. A span around the consumer is only linked, or all jobs would share its trace."""
        if not self.is_active():
            return NO_SPAN
        parent, group = self._otel.extract(message.get("headers")), message["consumerGroup"]
        return self._start("process", message["queue"], "CONSUMER", {
            "messaging.consumer.group.name": None if group == "__QUEUE_MODE__" else group,
            "messaging.destination.partition.id": message["partition"],
            "messaging.message.id": message["id"],
            "messaging.queengate.delivery_attempt": message["deliveryAttempt"],
        }, map(self._otel.span_context, (parent, self._otel.context.get_current())), parent)

    def received(self, queue: str, group: str | None, began_ns: int, messages: Sequence[Mapping[str, Any]],
                 error: Exception | None = None) -> None:
        """Records a pop once its links are known. An empty one has no span."""
        if (messages or error) and self.is_active():
            attributes = {"messaging.consumer.group.name": group, "messaging.batch.message_count": len(messages)}
            linked = (self._otel.creation_context(message.get("headers")) for message in messages)
            self._start("receive", queue, "CLIENT", attributes, linked, began_ns=began_ns).end(error)

    def detach_task(self) -> None:
        """Takes a task that works for several callers out of the trace that it has inherited from one of them."""
        if self.is_active():
            self._otel.context.attach(self._otel.context.Context())

    def _start(self, operation: str, queue: str | None, kind: str, attributes: Mapping[str, object],
               linked: Iterable[Any], parent: Any = None, began_ns: int | None = None) -> Span:
        trace = self._otel.trace
        attributes = {"messaging.system": "queengate", "messaging.operation.name": operation,
                      "messaging.operation.type": operation, "messaging.destination.name": queue,
                      **self._server, **attributes}
        # The messages of a push share a link, since OpenTelemetry keeps only 128 by default.
        links = {context.span_id: trace.Link(context) for context in linked if context}
        with self._otel.guard:
            span = self._otel.tracer.start_span(
                f"{operation} {queue}" if queue else operation, parent, trace.SpanKind[kind], links=list(links.values()),
                attributes={name: value for name, value in attributes.items() if value is not None}, start_time=began_ns)
            return _LiveSpan(self._otel, span, parent)
        return NO_SPAN
