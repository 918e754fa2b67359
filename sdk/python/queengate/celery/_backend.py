"""Celery's result backend on the key-value store."""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from celery import VERSION, states
from celery._state import get_current_worker_task
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.result import GroupResult, allow_join_result, result_from_tuple
from celery.utils.functional import _regen
from kombu.exceptions import EncodeError, OperationalError
from kombu.utils.encoding import bytes_to_str

from .._clock import now
from ._chords import Chord, Counters
from ._client import shared_client
from ._options import ACCESS_OPTIONS, join_url, log, read_access, read_options, split_url
from ._parents import count_unread
from ._polling import first_pause, windows
from ._store import Store, Value, put

_MIN_CHORD_TTL = 30 * 86_400  # a finished chord deletes its keys, so this only ends abandoned ones


def _inherited(app: Any, address: str, key: str | None) -> dict[str, Any]:
    """Returns the broker's options that also apply to the backend. Its token goes to no other address."""
    options = app.conf.broker_transport_options or {}
    broker_url = str(app.conf.broker_url)
    shares_token = not key and broker_url.startswith("queengate+") and split_url(broker_url)[0] == address
    return {name: options[name] for name in (ACCESS_OPTIONS if shares_token else ["ca_file"]) if name in options}


class Backend(KeyValueStoreBackend):
    """The result backend for URLs of the form queengate+https://:KEY@HOST."""

    supports_autoexpire = supports_native_join = supports_failure_expires = supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **kwargs: Any) -> None:
        super().__init__(app, url=url, **kwargs)
        self.thread_safe = True  # otherwise Celery builds a backend for every greenlet, and so for every task
        given = dict(app.conf.result_backend_transport_options or {})
        given.pop("global_keyprefix", None)  # Celery applies it
        options = read_options("result_backend_transport_options", given, "retry_for")
        address, key = split_url(url)
        client = shared_client(read_access(address, key, {**_inherited(app, address, key), **given}), options.retry_for)
        self._caller_store, self._worker_store = Store(client), Store(client.for_workers())
        self._last_wait = 0.0  # seconds, for a single result

    @property
    def _store(self) -> Store:
        return self._worker_store if get_current_worker_task() else self._caller_store

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        address, key = split_url(self.url)
        return join_url(address, key if include_password else key and "**")

    # Storing

    def get(self, key: Value) -> Value | None:
        return self.mget([key])[0]

    def mget(self, keys: Iterable[Value]) -> list[Value | None]:
        names = [bytes_to_str(key) for key in keys]
        heads = self._store.heads(names)
        return [self._store.join(name, heads.get(name)) for name in names]

    def set(self, key: Value, value: Value) -> None:
        self._store.write(bytes_to_str(key), value, self.expires or None)

    def delete(self, key: Value) -> None:
        self._store.forget(bytes_to_str(key))

    def _store_result(self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None,
                      **_: Any) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        try:
            self._write_meta(task_id, meta)
        except OperationalError as error:
            # Raising would keep the task from running, or skip its error callbacks.
            if not request:
                raise
            log.error("task %s: cannot store the state %s: %s", task_id, state, error)
        except EncodeError as error:
            if state not in states.EXCEPTION_STATES:
                raise  # Celery then fails the task
            self._write_meta(task_id, {"status": state, "result": self.encode_result(error, state), "traceback": None,
                                       "children": [], "date_done": meta["date_done"]})
        return result

    def _write_meta(self, task_id: str, meta: dict[str, Any]) -> None:
        """A success is final, even if the task is delivered again."""
        ttl = self.expires
        if meta["status"] == states.FAILURE and (own := self.app.conf.get("result_failure_expires")) is not None:
            ttl = self.prepare_expires(own)
        self._worker_store.write(
            bytes_to_str(self.get_key_for_task(task_id)), self._encode_meta(task_id, meta),
            ttl or None, keep=lambda current: bool(self.decode(current)["status"] == states.SUCCESS),
            interim=meta["status"] not in states.READY_STATES)

    def _encode_meta(self, task_id: str, meta: dict[str, Any]) -> Value:
        encoded: Value = self.encode({**meta, "task_id": bytes_to_str(task_id)})
        return encoded

    # Waiting

    def get_many(self, task_ids: Iterable[str], timeout: float | None = None, interval: float | None = 0.5,
                 no_ack: bool = True, on_message: Any = None, on_interval: Any = None, max_iterations: int | None = None,
                 READY_STATES: Any = states.READY_STATES) -> Iterator[tuple[str, Any]]:
        if max_iterations:  # each of them must read all results
            yield from super().get_many(task_ids, timeout, interval, no_ack, on_message, on_interval, max_iterations,
                                        READY_STATES)
            return
        yield from self._poll(task_ids, timeout, interval, on_message, on_interval, READY_STATES)

    def _poll(self, task_ids: Iterable[str], timeout: float | None, interval: float | None, on_message: Any, on_interval: Any,
              ready_states: Any, **pacing: Any) -> Iterator[tuple[str, Any]]:
        if timeout == 0 and VERSION < (5, 7):  # where it means no timeout
            timeout = None
        last_seen: dict[str, Value | None] = dict.fromkeys(task_ids)  # of the tasks that are not ready
        for window in windows(last_seen, lambda task_id: task_id not in last_seen, timeout, interval or 0.5, on_interval,
                              **pacing):
            for task_id, value in zip(window, self.mget(map(self.get_key_for_task, window))):
                if value is None or value == last_seen[task_id]:
                    continue
                last_seen[task_id], meta = value, self.decode_result(value)
                if on_message:
                    on_message(meta)
                if meta["status"] in ready_states:
                    del last_seen[task_id]
                    yield task_id, meta

    def wait_for_pending(self, result: Any, timeout: float | None = None, interval: float = 0.5, no_ack: bool = True,
                         on_message: Any = None, on_interval: Any = None, callback: Any = None, propagate: bool = True) -> Any:
        self._ensure_not_eager()
        began, checks_parents = now(), getattr(on_interval, "fun", None)  # otherwise Celery passes an empty promise
        try:
            [(_, meta)] = self._poll([result.id], timeout, interval, on_message, on_interval, states.READY_STATES,
                                     callback_reads=count_unread(result) if checks_parents else 0,
                                     pause_per_miss=first_pause(self._last_wait))
        finally:
            self._last_wait = now() - began
        result._maybe_set_cache(meta)
        if on_interval and meta["status"] in states.PROPAGATE_STATES:
            on_interval()  # raises a failed parent's own exception, even if the parent has failed since the last poll
        return result.maybe_throw(propagate=propagate, callback=callback)

    # Chords

    def _chord(self, group_id: str, store: Store) -> Chord:
        expires = getattr(self, "chord_expires", self.expires)  # new in Celery 5.7
        return Chord(store, bytes_to_str(self.get_key_for_chord(group_id)), max(expires, _MIN_CHORD_TTL) if expires else None)

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **_: Any) -> None:
        """Saves a header with nested groups, whose shape the members' results lack. A generator must stay unread."""
        group_id, members = header_result_args
        if not isinstance(members, _regen) and any(isinstance(member, GroupResult) for member in members):
            self._chord(group_id, self._store).save_header(self.encode(self.app.GroupResult(group_id, members).as_tuple()))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chord(group_id, self._store).set_size(chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        self._chord(group_id, self._worker_store).add_member(result.id)

    def mark_as_done(self, task_id: str, result: Any, request: Any = None, store_result: bool = True,
                     state: str = states.SUCCESS) -> None:
        """Stores the result of a chord's member and counts it in one request, if both are new and small."""
        is_member = request and request.chord and request.group and request.id == task_id
        if is_member and store_result and not request.ignore_result and state == states.SUCCESS:
            chord = self._chord(request.group, self._worker_store)
            if counters := self._try_store_and_count(chord, request, result):
                self._finish_if_last(chord, request, counters)
                return
        super().mark_as_done(task_id, result, request, store_result, state)

    def _try_store_and_count(self, chord: Chord, request: Any, result: Any) -> Counters | None:
        """After None, the two separate writes follow. They handle errors, and an earlier attempt that has taken effect."""
        key = bytes_to_str(self.get_key_for_task(request.id))
        if self._worker_store.has_interim(key):
            return None
        try:
            encoded = self.encode_result(result, states.SUCCESS)
            meta = self._get_result_meta(result=encoded, state=states.SUCCESS, traceback=None, request=request)
            own = put(key, self._encode_meta(request.id, meta), self.expires or None, expect=0, required=True)
            if len(own) > 1:
                return None
            return chord.try_record(str(request.id), self._encode_member(request, states.SUCCESS, result), *own)
        except (EncodeError, OperationalError):
            return None

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        chord = self._chord(request.group, self._worker_store)
        try:
            counters = chord.record(str(request.id), self._encode_member(request, state, result))
        except EncodeError as error:
            counters = chord.record(str(request.id), self._encode_member(request, states.FAILURE, error))
        self._finish_if_last(chord, request, counters)

    def _encode_member(self, request: Any, state: str, result: Any) -> Value:
        member = {"id": request.id, "index": request.group_index, "status": state, "result": self.encode_result(result, state)}
        encoded: Value = self.encode(member)
        return encoded

    def _finish_if_last(self, chord: Chord, request: Any, counters: Counters) -> None:
        if chord.claim_body(str(request.id), counters):
            self._call_body(maybe_signature(request.chord, app=self.app), chord, request.group)
            chord.finish()

    def _call_body(self, body: Any, chord: Chord, group_id: str) -> None:
        try:
            body.delay(self._header_results(chord))
        except Exception as error:
            log.exception("chord %s failed: %r", group_id, error)
            failure = error if isinstance(error, ChordError) else ChordError(f"cannot call the chord's body: {error!r}")
            self.chord_error_from_stack(body, failure)

    def _header_results(self, chord: Chord) -> Any:
        members = sorted(map(self.decode_result, chord.results()),
                         key=lambda member: math.inf if member["index"] is None else member["index"])
        for member in members:
            if member["status"] in states.PROPAGATE_STATES:
                raise ChordError(f"Dependency {member['id']} raised {member['result']!r}") from member["result"]
        if not (header := chord.header()):
            return [member["result"] for member in members]
        with allow_join_result():
            return result_from_tuple(self.decode(header), self.app).join_native(timeout=self.app.conf.result_chord_join_timeout)
