"""JSON for requests and responses. Payloads cross this layer as text, so that only the codec interprets them."""

import dataclasses
import json
import re
from collections.abc import Iterable
from typing import Any, NoReturn, Protocol

from ._errors import invalid


class Codec(Protocol):
    """Converts payloads and key-value values to and from JSON text."""

    def dumps(self, value: Any, /) -> str | bytes: ...

    def loads(self, text: str, /) -> Any: ...


def _fields(value: object) -> dict[str, Any]:
    if isinstance(value, type) or not dataclasses.is_dataclass(value):
        raise TypeError(f"{type(value).__name__} is not JSON; convert it, or pass encode= to queue()")
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_fields)
# It only finds the end of a value, so it keeps no objects. Numbers stay text: int() refuses very long ones, and one such payload
# must not fail a whole response.
_scanner = json.JSONDecoder(parse_int=str, parse_float=str, object_pairs_hook=len, parse_constant=_refuse_constant)


class _Json:
    def dumps(self, value: Any, /) -> str:
        return _encoder.encode(value)

    def loads(self, text: str, /) -> Any:
        return json.loads(text)


class _RawJson:
    def dumps(self, value: Any, /) -> str:
        if not isinstance(value, str):
            raise TypeError("RAW_JSON takes a str of JSON text")
        return value

    def loads(self, text: str, /) -> str:
        return text


JSON: Codec = _Json()
"""The default codec: the json module, plus encoding of dataclasses."""
RAW_JSON: Codec = _RawJson()
"""Payloads are strings of JSON text, sent and returned unchanged."""


class ValidJson(str):
    """Text that the SDK itself has encoded, and that therefore needs no check."""


def encode_payload(codec: Codec, value: object) -> bytes:
    try:
        text = codec.dumps(value)
        if isinstance(text, bytes):
            text = text.decode()
        if codec is not JSON and not isinstance(text, ValidJson):
            _scanner.decode(text)  # anything but one JSON value would alter the request around it
        return text.encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise invalid(f"cannot encode the payload: {error}") from error


def encode_object(**members: object) -> bytes:
    """Returns a JSON object. Members that are None are left out, and bytes are inserted as JSON text."""
    parts = []
    for name, value in members.items():
        if value is not None:
            parts.append(b'"%s":%s' % (name.encode(), value if isinstance(value, bytes) else encode_value(value)))
    return b"{%s}" % b",".join(parts)


def encode_value(value: object) -> bytes:
    """Encodes a part of a request that has no payload."""
    try:
        return _encoder.encode(value).encode()
    except (TypeError, ValueError) as error:
        raise invalid(f"cannot encode the request: {error}") from error


def encode_array(elements: Iterable[bytes]) -> bytes:
    return b"[%s]" % b",".join(elements)


_user_member = re.compile(r'"(?<=[{,]")(data|value|payload|headers)":\s*')  # a literal first character is found faster


def decode_response(body: bytes) -> Any:
    """Parses a response, but leaves each `data`, `value` and `payload` member as a string of JSON text."""
    text = body.decode()
    parts, values, copied, position = [], [], 0, 0
    while member := _user_member.search(text, position):
        _, position = _scanner.raw_decode(text, member.end())
        if member[1] != "headers":  # skipped whole, because a header may be named "data"
            parts.append(text[copied:member.end()])
            values.append(text[member.end():position])
            copied = position
    if not values:
        return json.loads(text)
    # NaN is not JSON, so it can mark the places of the values. The parser then need not read them again.
    remaining = iter(values)
    return json.loads("NaN".join([*parts, text[copied:]]), parse_constant=lambda _: next(remaining, None))
