"""Strict JSON, its canonical form, and the digests of what is signed. See docs/spec/envelope.md."""

import json
import math
from collections import Counter
from collections.abc import Mapping
from hashlib import sha256
from json.encoder import encode_basestring_ascii
from typing import Any

from blake3 import blake3

Object = dict[str, Any]

SIGNED_FIELDS = ["version", "envelope_id", "timestamp", "nonce", "sender", "payload", "metadata"]


class Number(float):
    """A float that keeps its spelling. 1.0 and 1.00 have different signatures."""

    def __init__(self, text: str) -> None:
        self.text = text


def need(condition: object, fault: str) -> None:
    if not condition:
        raise ValueError(fault)


def _number(text: str) -> int | Number:
    need(len(text) <= 512, f"{text:.40} has more than 512 characters")
    need(math.isfinite(float(text)), f"{text:.40} is not a finite number")
    return int(text) if text.lstrip("-").isdigit() and text != "-0" else Number(text)


def _object(members: list[tuple[str, Any]]) -> Object:
    value = dict(members)
    need(len(value) == len(members), "an object has a duplicate key")
    return value


def parse(text: bytes, bytes_max: int, depth_max: int) -> Any:
    """Parses JSON. Raises ValueError for all that two parsers could read differently."""
    need(len(text) <= bytes_max, f"input exceeds the limit of {bytes_max} bytes")
    try:
        value = json.loads(
            text.decode(), object_pairs_hook=_object, parse_int=_number, parse_float=_number, parse_constant=_number
        )
    except RecursionError:
        raise ValueError("input is nested too deeply") from None

    # Strict UTF-8 has no surrogates, so only an escape can add one. Encoding finds it, but is much slower than parsing.
    if b"\\ud" in text or b"\\uD" in text:
        canonical(value, depth_max)
    _check_depth([value], depth_max)
    return value


def _check_depth(values: list[Any], depth_max: int) -> None:
    """Checks parsed values, one level at a time."""
    while containers := [value for value in values if type(value) in (dict, list)]:
        need(depth_max > 0, "input is nested too deeply")
        depth_max -= 1
        values = [inner for outer in containers for inner in (outer.values() if type(outer) is dict else outer)]


def canonical(value: Any, depth_max: int = 34) -> bytes:
    """Returns the canonical form of a value. Raises ValueError if JSON cannot hold it."""
    return _encode(value, depth_max).encode()


def _encode(value: Any, depth_max: int) -> str:
    # A bundle has thousands of values, so the usual ones avoid json.dumps, which takes several times as long.
    if isinstance(value, str):
        value.encode()  # refuses half a surrogate pair
        return encode_basestring_ascii(value)
    if type(value) is int:
        return str(value)
    if value is None or isinstance(value, (int, float)):
        return value.text if isinstance(value, Number) else json.dumps(value, allow_nan=False)

    need(depth_max > 0, "input is nested too deeply")
    if isinstance(value, (list, tuple)):
        return "[" + ",".join([_encode(element, depth_max - 1) for element in value]) + "]"

    need(isinstance(value, (dict, Mapping)) and all(isinstance(name, str) for name in value), "a value is not JSON serializable")
    members = [_encode(name, 0) + ":" + _encode(value[name], depth_max - 1) for name in sorted(value)]
    return "{" + ",".join(members) + "}"


def hash_without(domain: bytes, value: Object, member: str = "") -> str:
    """Returns the BLAKE3 hash of an object, without the field that signs it."""
    return blake3(domain + canonical({name: v for name, v in value.items() if not member or name != member})).hexdigest()


def envelope_digest(envelope: Object) -> str:
    return hash_without(b"bizra-pci-v1:", envelope, "signature")


def text_digest(salt: bytes, text: str) -> Object:
    """Returns the object that replaces a text in a proof. See docs/spec/envelope.md."""
    counts = Counter(text).values()
    entropy = -sum(n / len(text) * math.log(n / len(text), len(counts)) for n in counts) if len(counts) > 1 else 0
    return {"sha256": sha256(salt + text.encode()).hexdigest(), "length": len(text), "entropy": int(entropy * 100 + 0.5) / 100}
