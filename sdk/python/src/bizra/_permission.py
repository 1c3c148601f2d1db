"""Whether a valid bundle permits a tool to run. See "Require proof" in docs/spec/protocol.md."""

import re
import time
from decimal import Decimal, InvalidOperation
from typing import Any

from ._bundle_call import Call
from ._canonical import Number, Object, canonical, need, parse

_BYTES_MAX, _DEPTH_MAX = 512 << 10, 32


def check_decision(entry: Object, call: Call, max_age: float) -> None:
    """Requires a recent call that the region has allowed, and for which it did not take the agent's word."""
    need(call.verdict == "allowed", f"the call was {call.verdict}, not allowed")

    is_checked = "input_analysis" in entry and entry["input_analysis"].get("gap", "") in ("", "directories", "disk")
    need(is_checked, "the region did not check the arguments: add the tool to `disclose` in the constitution")
    kind = (entry["outcome"]["ruling"] or {}).get("approval", "")
    fault = f"the call's approval is {kind!r}, not a signature, so anybody with the agent's key may claim it"
    need(kind in ("", "signed", "standing"), fault)

    age = time.time() - (entry["time"] - entry.get("ahead", 0)) / 1000
    need(age >= -max_age, f"the call is dated {-age:.0f} s in the future, and the maximum age is {max_age} s: check the clock")
    need(age <= max_age, f"the call is {age:.0f} s old, and the maximum age is {max_age} s")


def check_sender(entry: Object, region: str, agent: str) -> None:
    need(entry["region"] == region, f"the call is from region {entry['region']!r}, not {region!r}")

    name = (entry["outcome"]["agent"] or {}).get("name")
    need(name, "the agent registered itself, so its name proves nothing: use `bizra invite agent`")
    need(name == agent, f"the call is from agent {name!r}, not {agent!r}")


def check_call(call: Call, tool: str, arguments: Object) -> None:
    need(call.tool == tool, f"the call is of tool {call.tool!r}, not {tool!r}")
    signed = call.arguments or ""
    need(signed, "the bundle does not include the arguments")

    expected = parse(canonical(arguments), _BYTES_MAX, _DEPTH_MAX)
    need(_is_equal(parse(signed.encode(), _BYTES_MAX, _DEPTH_MAX), expected), "the call has different arguments")


def _is_equal(a: Any, b: Any) -> bool:
    """Compares JSON values. Numbers are compared by their exact value, because programs write 90 also as 90.0."""
    if type(a) is dict and type(b) is dict:
        return a.keys() == b.keys() and all(_is_equal(a[name], b[name]) for name in a)
    if type(a) is list and type(b) is list:
        return len(a) == len(b) and all(map(_is_equal, a, b, strict=True))
    if {type(a), type(b)} <= {int, Number}:
        try:
            return Decimal(canonical(a).decode()) == Decimal(canonical(b).decode())
        except InvalidOperation:  # the exponent is out of range
            return False
    return canonical(a) == canonical(b)


def read_key(call: Call) -> str:
    key = call.key or ""
    advice = "give the call a conversation, and declare its tool as paying or idempotent"
    need(re.fullmatch("[0-9a-f]{64}", key), f"the bundle has no idempotency key: {advice}")
    return key
