"""What a bundle proves about a tool call: its approval, its arguments and its result.

See "A call in a bundle" in docs/spec/protocol.md. The callers have verified that each entry is in the ledger.
"""

from dataclasses import dataclass
from hashlib import sha256
from typing import Any

from . import _forms as forms
from ._canonical import Object, canonical, need, parse

NOT_INCLUDED = "not included"  # the bundle lacks this part; the ledger may have it
NOT_REPORTED = "not reported"  # the bundle proves that the ledger has no result, up to its certificate

_PRIVATE_INPUT = {"digest ref": "[0-9a-f]+"}  # a sender signs this in place of an input that it keeps
_TEXT_BYTES_MAX, _DEPTH_MAX = 512 << 10, 32


@dataclass(frozen=True)
class Call:
    """A tool call, as a valid bundle proves it."""

    verdict: str  # the region's decision: allowed, held, denied or recorded
    tool: str
    arguments: str | None  # the signed input, usually JSON; None if it is private or not in the bundle
    policy_hash: str | None  # of the constitution that the region applied; None if FATE did not evaluate the call
    # done, failed, returned, refused or blocked as the agent reported it, "not reported" or "not included";
    # None if the agent has reported nothing about a call that was not allowed
    result: str | None
    key: str | None = None  # the idempotency key that the agent signed, if the bundle includes it


@dataclass(frozen=True)
class Approval:
    """The approval with which a proof was accepted. The fields after `kind` are set only if its signature was verified."""

    kind: str  # signed, standing, prompt or "not included"
    approver: str | None = None  # agent_id
    person: str | None = None  # the approver's owner or an operator's name; not unique, so only for display
    key: str | None = None
    index: int | None = None  # of the approval.grant entry
    bound: bool = False  # the approver signed the digest of this call's input, so no other arguments could run
    request: str | None = None  # the text whose digest the approver signed as the call's id
    also: tuple[str, ...] = ()  # who signed before, by the region's record, if several had to


def _at(value: Any, *names: str) -> Any:
    for name in names:
        value = value.get(name) if type(value) is dict else None
    return value


def _data(entry: Object, *names: str) -> Any:
    return _at(entry, "envelope", "payload", "data", *names)


def _action(entry: Object) -> Any:
    return _at(entry, "envelope", "payload", "action")


def _accepted(entry: Object) -> bool:
    return bool(entry["outcome"].get("code") == 0)


def _is_call(entry: Object) -> bool:
    return "verdict" in entry["outcome"]


def _tool(call: Object) -> str:
    tool = "memory" if _action(call) == "memory.store" else _data(call, "tool")
    return tool if type(tool) is str else ""


def _input_received(call: Object) -> bool:
    return "input_analysis" in call and _data(call, "input") is not None


def _is_standing(grant: Object) -> bool:
    return "rule" in _data(grant)


def _sum(text: Object) -> str:
    return sha256(bytes.fromhex(text["salt"]) + text["text"].encode()).hexdigest()


def check_grant(grant: Object, used: Object) -> None:
    """Repeats those checks of the region that need no state. A quorum that lies cannot sign with the approver's key."""
    ruling = used["outcome"].get("ruling") or {}
    need(_accepted(used) and ruling.get("grant"), "the entry was not accepted with a signed approval")
    need(ruling["grant"] == grant["index"] < used["index"], "the entry is not the earlier approval that was used")
    need(_accepted(grant) and _action(grant) == "approval.grant", "the entry is not an accepted approval")

    signed, call = _data(grant), _data(grant, "call")
    kind = "standing" if _is_standing(grant) else "signed"
    need(signed.get("region") == used["region"], "the approval is for a different region")
    need(type(call) is str and call and call == _data(used, "approval"), "the approval is for a different call")
    same = (ruling["approver"], ruling["approval"]) == (grant["envelope"]["sender"]["agent_id"], kind)
    need(same, "the outcome specifies a different approver or approval kind")
    if _is_standing(grant):
        return

    until = signed.get("until")
    need(forms.fits(until, forms.INT) and until > used["time"] - used.get("ahead", 0), "the approval had expired")

    bound = {name: _data(used, name) for name in ("directories", "input", "resource", "tool")}
    unbound = "0" * 64
    binding = sha256(canonical(bound)).hexdigest() if _input_received(used) else unbound
    need(signed.get("binding", unbound) == binding, "the approval is for different arguments")


def split_request(attachments: list[Object], grant: Object | None, call: Object) -> tuple[str | None, list[Object]]:
    """Returns the text that the approval names as the id of the call, and the other attachments."""
    if grant and not _is_standing(grant) and _is_call(call) and _action(call) == "session.transition":
        for at, text in enumerate(attachments):
            if _sum(text) == _data(grant, "call"):
                return text["text"], attachments[:at] + attachments[at + 1 :]
    return None, attachments


def _find_attachment(call: Object, attachments: list[Object], *names: str) -> str | None:
    """Returns the attachment whose digest is in a field of the call's data."""
    signed = _data(call, *names)
    if not forms.fits(signed, forms.TEXT_DIGEST):
        return None
    return next((text["text"] for text in attachments if _sum(text) == signed["sha256"]), None)


def _arguments(call: Object, attachments: list[Object]) -> str | None:
    signed = _data(call, "input")
    if forms.fits(signed, forms.TEXT_DIGEST):
        return _find_attachment(call, attachments, "input")
    return None if signed is None or forms.fits(signed, _PRIVATE_INPUT) else canonical(signed).decode()


def check_request(text: str, call: Object, attachments: list[Object]) -> None:
    """Refuses a request that describes another call. The agent wrote both, and the region does not compare them."""
    request = parse(text.encode(), _TEXT_BYTES_MAX, _DEPTH_MAX)
    need(_at(request, "tool") == _data(call, "tool"), "the request does not describe a call to this tool")

    arguments = _arguments(call, attachments)
    if "args" in request and arguments is not None:
        ran = parse(arguments.encode(), _TEXT_BYTES_MAX, _DEPTH_MAX)
        shown = ran if type(ran) is dict else {"input": ran}
        need(canonical(request["args"]) == canonical(shown), "the request's arguments do not match the call")


def _own_result(entry: Object) -> str | None:
    result = _data(entry, "meta", "result")
    if result in ("done", "failed", "returned", "refused", "blocked", "unknown"):
        return str(result)

    # The agent's guard stopped a call that the region did not stop.
    is_stopped = _is_call(entry) and _accepted(entry) and _data(entry, "meta", "verdict") in ("denied", "withheld")
    return "blocked" if is_stopped else None


def _awaits_result(entry: Object) -> bool:
    outcome = entry["outcome"]
    if outcome.get("verdict") == "recorded":
        return outcome["state"] == "suspended" and not _own_result(entry)

    is_running = outcome.get("verdict") == "allowed" and outcome["state"] == "computing"
    return is_running and _own_result(entry) not in ("done", "failed", "returned")


def check_end(end: Object, call: Object) -> None:
    """Requires the step that consumed the tip of a call. A ledger has at most one."""
    head = call["outcome"].get("head")
    consumed = []  # a branch leaves the tip in place
    if _action(end) in ("session.transition", "session.rollback"):
        consumed = [end["envelope"]["payload"]["state_hash"]]
    elif _action(end) == "session.merge" and type(_data(end, "heads")) is list:
        consumed = _data(end, "heads")

    follows = _accepted(end) and end["index"] > call["index"] and end["outcome"]["session"] == call["outcome"].get("session")
    need(_awaits_result(call) and follows and head and head in consumed, "the entry is not the step that ended this call")


def _reported(call: Object, end: Object | None) -> str | None:
    if not end or _action(end) != "session.transition":
        return _own_result(call)
    if _data(end, "previous") == "done" or _data(end, "to") == "validated":
        return "done"
    if _data(end, "previous") == "failed" or _data(end, "to") == "failed":
        return "failed"

    # The meta of the next call is about that call.
    return (None if _is_call(end) else _own_result(end)) or _own_result(call)


def proven_call(entry: Object, attachments: list[Object], end: Object | None, is_last: bool) -> Call | None:
    """`is_last` says that the bundle's state proves that no step has followed."""
    if not _is_call(entry):
        return None

    result = _reported(entry, end)
    if _awaits_result(entry) and not end and not is_last:
        result = NOT_INCLUDED
    elif result == "unknown" or (not result and _awaits_result(entry)):
        result = NOT_REPORTED

    # An earlier gate can deny a proof that names any hash.
    policy_hash = entry["envelope"]["payload"]["policy_hash"] if entry["outcome"]["fate"] else None
    key = _find_attachment(entry, attachments, "meta", "key")
    return Call(entry["outcome"]["verdict"], _tool(entry), _arguments(entry, attachments), policy_hash, result, key)


def proven_approval(entry: Object, attachments: list[Object], grant: Object | None, request: str | None) -> Approval | None:
    ruling = entry["outcome"].get("ruling")
    if not _accepted(entry) or not ruling or not ruling["approval"]:
        return None
    if ruling["approval"] == "prompt":
        return Approval("prompt")
    if not grant:
        return Approval(NOT_INCLUDED)

    # The approver of a bound call read its input, whatever the text says. Without the input, the text was not
    # compared with it, and could pass for the arguments.
    bound = not _is_standing(grant) and _input_received(entry)
    if bound and _arguments(entry, attachments) is None:
        request = None

    key = grant["envelope"]["sender"]["public_key"]
    also = tuple(other["approved_by"] for other in ruling.get("also", ()))
    return Approval(ruling["approval"], ruling["approver"], ruling.get("approved_by"), key, grant["index"], bound, request, also)
