"""The stored form of a kombu message. A JSON body is stored as JSON, so that people can read and search it."""

import base64
import json
from contextlib import suppress
from typing import Any

from kombu.utils import json as typed_json  # also encodes dates, UUIDs and decimals

from .._codec import ValidJson
from .._errors import invalid

Envelope = dict[str, Any]
"""A message as kombu's virtual transports pass it around. Its `body` is the serializer's text or bytes."""

_REPRS = ("argsrepr", "kwargsrepr")
_CONTAINERS = frozenset((dict, list))
_MAX_DEPTH = 32  # the server allows 64 levels of JSON in a whole request


def encode(envelope: Envelope) -> str:
    headers = dict(envelope["headers"])
    for name in _REPRS:
        if isinstance(headers.get(name), str):  # the server refuses lone surrogates, as in undecodable file names
            headers[name] = headers[name].encode(errors="backslashreplace").decode()
    body, encoding = _encode_body(envelope["body"])
    # Lists of messages show only the start of a payload.
    summary = ("task",) if encoding == "json" else ("task", *_REPRS)
    head = {name: headers[name] for name in summary if name in headers}
    tail = {
        "headers": headers, "content-type": envelope.get("content-type"), "content-encoding": envelope.get("content-encoding"),
        "properties": {**envelope["properties"], "body_encoding": encoding},
    }
    try:
        before_body = _compact({**head, "body": None}).removesuffix("null}")
        after_body = _compact(tail).removeprefix("{")
    except ValueError as error:
        raise invalid(f"cannot encode the task's headers: {error}") from error
    return ValidJson(f"{before_body}{body},{after_body}")


def _compact(value: object) -> str:
    return str(typed_json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")))


def _encode_body(body: str | bytes) -> tuple[str, str]:
    """Returns the body's stored form as JSON text, and the name of that form."""
    if not isinstance(body, str):
        return _compact(base64.b64encode(body).decode()), "base64"
    with suppress(ValueError, RecursionError):
        value = json.loads(body)
        # NUL, which no JSON string contains, marks the optional spaces, so one encoding gives the text with and without them.
        marked = json.dumps(value, allow_nan=False, separators=(",\0", ":\0"))
        if marked.replace("\0", " ") == body and _fits_depth(value, _MAX_DEPTH):  # so decode restores every byte
            text = _compact(value) if "\\u" in body else marked.replace("\0", "")
            text.encode()  # raises for a lone surrogate
            return text, "json"
    return _compact(body), "utf-8"


def _fits_depth(value: object, levels: int) -> bool:
    """Takes a parsed value. It goes level by level, because a call for each element would cost more than the parsing."""
    parents: list[Any] = [[value]]
    for _ in range(levels + 1):
        parents = [child for parent in parents for child in (parent.values() if type(parent) is dict else parent)
                   if type(child) in _CONTAINERS]
        if not parents:
            return True
    return False


def decode(text: str) -> Envelope:
    envelope = json.loads(text)
    match envelope:
        case {"body": body, "headers": dict(), "properties": {"delivery_info": dict(), "body_encoding": encoding}}:
            if '"__type__"' in text:  # the body's own markers are left to its serializer
                envelope = typed_json.loads(json.dumps({**envelope, "body": None}))
            del envelope["properties"]["body_encoding"]
            return {**envelope, "body": _decode_body(body, encoding)}
    raise ValueError("it is not a Celery message")


def _decode_body(body: Any, encoding: str) -> str | bytes:
    if encoding == "base64":
        return base64.b64decode(body)
    return json.dumps(body) if encoding == "json" else str(body)
