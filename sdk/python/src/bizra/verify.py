"""Verifies a bundle offline, using only a trusted federation document.

It performs the same steps as `bizra verify`, except that it doesn't repeat the leader's analysis of a call's input.
See "Bundle" in docs/spec/protocol.md.
"""

import argparse
import base64
import io
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

from . import _bundle_call as calls
from . import _forms as forms
from . import _permission as permission
from ._bundle_call import Approval, Call
from ._canonical import Object, canonical, envelope_digest, need, parse, text_digest
from ._documents import Document, check_signature, follow, header, policy_hash
from ._ed25519 import signed_by
from ._effects import normalized

_Source = bytes | str | os.PathLike[str]

__all__ = ["Approval", "Call", "EarlierKeys", "NotValid", "Record", "require_proof", "verify"]

_BUNDLE_BYTES_MAX, _DOCUMENT_BYTES_MAX = 512 << 10, 1 << 20
_STEPS_THAT_PROVE_MODIFICATION = ("inclusion", "attachments", "state")  # the others also fail if a quorum forged the ledger


class NotValid(ValueError):
    """The bundle is invalid. `step` is the `bizra verify` step that failed, or "trust" if the federation document is invalid.

    For a valid bundle that `require_proof` refuses, `step` is "permission".
    """

    def __init__(self, step: str, reason: str) -> None:
        super().__init__(step, reason)
        self.step, self.reason = step, reason

    def __str__(self) -> str:
        if self.step in _STEPS_THAT_PROVE_MODIFICATION:
            return f"the bundle was modified: {self.reason}"
        return f"not valid: {self.step}: {self.reason}"


class EarlierKeys(NotValid):
    """The bundle names a version of the federation document whose regions or keys have since been replaced."""


@dataclass(frozen=True)
class Record:
    """What a valid bundle proves. The ledger also records calls that were not allowed, so check `accepted`."""

    entry: Object  # with `envelope`, which the agent signed, and `outcome`, which the region decided
    accepted: bool  # the entry has a proof that the region accepted; for a call, its verdict is "allowed"
    attested: bool  # other regions have checked it; otherwise the region's owner could rewrite it
    cosigners: list[str]  # these regions
    document_digest: str  # of the document that was trusted
    attachments: list[str]  # those of the proof that the bundle discloses
    tips: list[str] | None  # the heads of the session at the checkpoint, if the bundle proves its state
    ledger: str  # of the entry, such as "acme/eu", or "world/a > acme > acme/eu" in a federation below the trusted one
    path: list[tuple[str, str]]  # each ledger from the trusted federation down to that one, and what its certificate proves
    levels_not_checked: int  # above the trusted federation
    call: Call | None  # None if the entry has no tool call
    approval: Approval | None  # None unless the proof was accepted with one

    @property
    def approver(self) -> str | None:
        """The approver of an accepted proof, or None if the bundle doesn't include the approval signature."""
        return self.approval.approver if self.approval else None

    @property
    def tool(self) -> str | None:
        """The tool of the entry's call, or None if it has no call."""
        return self.call.tool if self.call else None

    @property
    def effects(self) -> list[Object]:
        """The call's signed effects, plus any added by the region. This verifier doesn't recompute them."""
        signed = self._step_data().get("effects")
        if not forms.fits(signed, forms.SIGNED_EFFECTS):
            signed = None

        both = (signed or []) + self.entry["outcome"].get("added", [])
        return normalized({name: value for name, value in effect.items() if value} for effect in both)

    def _step_data(self) -> Object:
        proof = self.entry["envelope"]
        return dict(proof["payload"]["data"]) if proof and proof["payload"]["action"] == "session.transition" else {}


def verify(bundle: _Source, document: _Source, *, digest: str | None = None, ledger: str | None = None) -> Record:
    """Returns what a bundle proves, or raises NotValid. Each argument is JSON, or the `Path` of a file (which may raise OSError).

    Anyone who controls the federation document can forge a bundle, so get it from a trusted source or pass its `digest`.
    The entry must belong to the trusted federation or to the specified `ledger`, such as "world/a > acme > acme/eu".
    """
    with _step("trust"):
        trusted = Document(header(_read(document, _DOCUMENT_BYTES_MAX)))
        need(digest in (None, trusted.digest), f"the federation document has digest {trusted.digest}, expected {digest}")
    with _step("form"):
        b = _read(bundle, _BUNDLE_BYTES_MAX)
        _check_form(b)
    with _step("anchors" if "anchors" in b else "document"):
        levels = [_checkpoint(b["certificate"])]
        for anchor in b.get("anchors", []):
            levels.append(_anchored(anchor, levels[-1]))
        for level in levels if "anchors" in b else []:
            _check_signers(level)
    above = next((i for i, level in enumerate(levels) if _is_trusted(level, trusted)), 0)
    levels, checkpoint = levels[above:], levels[-1]
    _check_current_keys(levels[0], trusted)
    with _step("document"):
        named = follow(trusted, levels[0].document, [] if above else b["documents"])
    with _step("certificate"):
        _check_quorum(levels[0], named)
    entry, attachments = b["entry"], b.get("attachments", [])
    with _step("inclusion"):
        _check_inclusion(b, checkpoint)
    with _step("entry"):
        _check_entry(entry, b["inclusion"]["index"], checkpoint)
        if "constitution" in b:
            is_named = entry["envelope"] and entry["envelope"]["payload"]["policy_hash"] == policy_hash(b["constitution"])
            need(is_named, "the constitution in the bundle is not the one that the proof names")
    with _step("signature"):
        if entry["envelope"]:
            check_signature(entry["envelope"])
    with _step("approval"):
        if grant := _related(b.get("approval"), checkpoint):
            calls.check_grant(grant, entry)
    with _step("attachments"):
        request, attachments = calls.split_request(attachments, grant, entry)
        _check_attachments(entry["envelope"] and entry["envelope"]["payload"]["data"], attachments)
        if request is not None:
            calls.check_request(request, entry, attachments)
    with _step("result"):
        if end := _related(b.get("result"), checkpoint):
            calls.check_end(end, entry)
    with _step("state"):
        tips = _tips(b["state"], entry, checkpoint) if "state" in b else None
    path = list(_path(levels))
    found = path[-1][0]
    with _step("path"):
        if ledger:
            need(found == ledger, f"the entry is in ledger {found}, not the expected ledger")
        else:  # a single operator can add a child that has no rules and imitates all names of its parent
            advice = "That ledger has its own rules and agents: if you trust it, specify it as the expected ledger"
            need(len(path) == 1, f"the entry is in ledger {found}, below the trusted federation. {advice}")
    accepted = entry["outcome"].get("code") == 0 and entry["outcome"].get("verdict") != "recorded"
    attested = all(level.cosigners for level in levels)
    disclosed = [t["text"] for t in attachments]
    call = calls.proven_call(entry, attachments, end, is_last=tips is not None)
    approval = calls.proven_approval(entry, attachments, grant, request)
    return Record(
        entry, accepted, attested, checkpoint.cosigners, trusted.digest, disclosed, tips, found, path, above, call, approval
    )


def require_proof(
    bundle: _Source,
    document: _Source,
    *,
    region: str,
    agent: str,
    tool: str,
    arguments: Object,
    max_age: float,
    allow_unattested: bool = False,
) -> str:
    """Returns the idempotency key of a call that the bundle permits. Raises NotValid if the tool must not run.

    A bundle can be presented again, so store the key atomically with the tool's effect, and act only once for each key.
    `agent` is the name of the agent's invitation, or the ID of one that has none. `arguments` are all that the tool will
    act on. `max_age` is in seconds. `allow_unattested` accepts a bundle that the owner of a single region could forge.
    """
    record = verify(bundle, document)
    if record.call is None:
        raise NotValid("permission", "the entry is not a tool call")

    with _step("permission"):
        permission.check_decision(record.entry, record.call, max_age)
        advice = "to trust that region's owner, pass allow_unattested=True"
        need(record.attested or allow_unattested, f"no other region has attested the call: {advice}")
        permission.check_sender(record.entry, region, agent)
        permission.check_call(record.call, tool, arguments)
        return permission.read_key(record.call)


@contextmanager
def _step(name: str) -> Iterator[None]:
    try:
        yield
    except ValueError as fault:
        raise NotValid(name, str(fault)) from None


def _read(source: _Source, bytes_max: int) -> Any:
    if isinstance(source, os.PathLike):
        with open(source, "rb") as file:
            source = file.read(bytes_max + 1)
    text = source.encode() if isinstance(source, str) else source
    need(isinstance(text, bytes) and text.lstrip().startswith(b"{"), "not a JSON object: pass JSON text or a file Path")
    return parse(text, bytes_max, 35)


def _base64(text: str) -> bytes:
    data = base64.b64decode(text)
    need(base64.b64encode(data).decode() == text, "base64 is not in canonical form")
    return data


def _check_form(b: Any) -> None:
    forms.check(b, forms.BUNDLE, "bundle")
    for adoption in b["documents"]:
        need(set(adoption) - {"document"} in (set(), {"proof"}, {"endorsements", "round"}), "a document has the wrong fields")
        if "proof" in adoption:
            forms.check_envelope(adoption["proof"])
    if "state" in b:
        need(len(_base64(b["state"]["chunk"])) == 256, "the state chunk must be 256 bytes")
        need(0 < len(_base64(b["state"]["record"])) <= 65536, "the state record is empty or too long")


class _Checkpoint(NamedTuple):
    body: bytes
    origin: str
    region: str
    size: int
    root: bytes
    state: bytes
    time: int
    document: tuple[str, int, str]  # its name, version and digest
    signatures: list[tuple[str, str]]  # the name of each key, and the base64
    child: str = ""  # the name under which the level above registered this federation

    @property
    def cosigners(self) -> list[str]:
        return [name.split("/")[1] for name, _ in self.signatures[1:]]


def _checkpoint(note: str) -> _Checkpoint:
    """Reads a signed note. It verifies no signature."""
    number, digest = "[1-9][0-9]{0,15}", "[A-Za-z0-9+/]{43}="
    origin = f"(?P<origin>(?P<federation>{forms.NAME})/(?P<region>{forms.NAME})(?:/(?P<generation>{number}))?)"
    body, _, lines = note.rpartition("\n\n")
    m = re.fullmatch(
        f"{origin}\n(?P<size>{number})\n(?P<root>{digest})\nstate (?P<state>{digest})\n"
        f"time (?P<time>0|{number})\nfederation (?P<version>{number}) (?P<digest>{digest})",
        body,
    )
    if not m or int(m["size"]) > 2**40 or int(m["time"]) > 2**53 or not 2 <= int(m["generation"] or 2) <= 2**53:
        raise ValueError("the certificate does not begin with a checkpoint")
    line = r"— ([^\x00-\x20+\x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]+) ([A-Za-z0-9+/]{7,}={0,2})\n"
    need(re.fullmatch(f"(?:{line}){{1,100}}", lines), "the certificate does not end with 1 to 100 signatures")
    signatures = re.findall(line, lines)
    need(all(len(text) % 4 == 0 for _, text in signatures), "a signature of the certificate is not base64")
    document = m["federation"], int(m["version"]), _base64(m["digest"]).hex()
    root, state = _base64(m["root"]), _base64(m["state"])
    return _Checkpoint(
        f"{body}\n".encode(), m["origin"], m["region"], int(m["size"]), root, state, int(m["time"]), document, signatures
    )


def _anchored(anchor: Object, above: _Checkpoint) -> _Checkpoint:
    """Checks an anchor like the entry of a bundle, and returns the checkpoint that it contains."""
    _check_inclusion(anchor, above)
    _check_entry(anchor["entry"], anchor["inclusion"]["index"], above)
    proof, accepted = anchor["entry"]["envelope"], anchor["entry"]["outcome"].get("code") == 0
    need(accepted and proof["payload"]["action"] == "child.anchor", "an entry is not an accepted anchor")
    check_signature(proof)
    data = proof["payload"]["data"]
    forms.check(data, forms.ANCHOR, "anchor")
    need(data["region"] == above.region and not proof["payload"]["state_hash"], "an anchor has the wrong region or a state hash")
    return _checkpoint(data["certificate"])._replace(child=data["child"])


def _related(included: Object | None, c: _Checkpoint) -> Object | None:
    """Checks another entry of a bundle like its own, and returns it."""
    if included is None:
        return None

    entry: Object = included["entry"]
    _check_inclusion(included, c)
    _check_entry(entry, included["inclusion"]["index"], c)
    need(entry["envelope"], "the entry has no proof")
    check_signature(entry["envelope"])
    return entry


def _check_current_keys(level: _Checkpoint, trusted: Document) -> None:
    name, version, _ = level.document
    if name == trusted.name and version < trusted.version and not trusted.has_keys_of(name, version):
        advice = "export a new bundle, or check this one with `bizra verify --allow-earlier`"
        if version < trusted.last_restart:
            restart = f"the federation was restarted without a quorum in version {trusted.last_restart}"
            advice = f"{restart}, so the ledger may now have another entry at this index. Keep this bundle"
        raise EarlierKeys("document", f"the regions or their keys have changed since version {version}: {advice}")


def _is_trusted(level: _Checkpoint, trusted: Document) -> bool:
    """Returns whether a level is that of the trusted federation."""
    name, version, digest = level.document
    if not trusted.has_keys_of(name, version):
        return digest == trusted.digest

    # The digest of an earlier version is not known, and any level can use the name. Only the signatures tell.
    try:
        _check_quorum(level, trusted)
    except ValueError:
        return False
    return True


def _path(levels: list[_Checkpoint]) -> Iterator[tuple[str, str]]:
    ledger, by = "", "verified here"
    for c, below in zip(levels, [*levels[1:], None], strict=True):
        ledger += f" > {c.child} > {c.origin}" if ledger else c.origin
        says = "valid: the signers replayed the entry"
        if below:
            says = f"never rewritten: the anchor of {below.child} extends its earlier ones, but does not prove validity"
        yield ledger, f"signed by {', '.join([c.region, *c.cosigners])} ({by}); {says}"
        by = f"checked by the quorum of its parent {c.document[0]}, not here"


def _check_signers(c: _Checkpoint) -> None:
    """Checks the names of the signers, which needs no document."""
    origin, *others = (name for name, _ in c.signatures)
    region = f"{re.escape(c.document[0])}/{forms.NAME}(/[0-9]{{1,16}})?"
    need(origin == c.origin and all(forms.fits(name, region) for name in others), "signers must be the origin, then regions")
    need(c.cosigners == sorted(set(c.cosigners) - {c.region}), "cosigners must be other regions, sorted and unique")


def _check_quorum(c: _Checkpoint, document: Document) -> None:
    """Verifies that a quorum has signed a checkpoint."""
    _check_signers(c)
    regions = {document.origin(region): region for region in document.regions}
    names, quorum = [name for name, _ in c.signatures], 2 * len(regions) // 3 + 1
    need(all(name in regions for name in names), "a signer is not a region in the federation document")
    need(len(names) == quorum, f"the certificate has {len(names)} signatures instead of {quorum}")
    for name, text in c.signatures:
        line, region = _base64(text), document.regions[regions[name]]
        if name == c.origin:
            kind, key, message, signature = b"\1", region["log_key"], c.body, line[4:]
        else:
            seconds = int.from_bytes(line[4:12], "big")
            kind, key, message, signature = (
                b"\4",
                region["cosign_key"],
                b"cosignature/v1\ntime %d\n" % seconds + c.body,
                line[12:],
            )
        key_hash = sha256(name.encode() + b"\n" + kind + bytes.fromhex(key)).digest()[:4]
        need(line[:4] == key_hash and signed_by(key, message, signature), f"{name} has not signed the checkpoint")


def _check_inclusion(included: Object, c: _Checkpoint) -> None:
    index, path = included["inclusion"]["index"], included["inclusion"]["path"]
    need(_root(canonical(included["entry"]), index, c.size, path) == c.root, "the entry is not included in the ledger")


def _root(leaf: bytes, index: int, size: int, path: list[str]) -> bytes:
    """Returns the root to which an audit path leads. See RFC 9162, section 2.1.3.2."""
    need(0 <= index < size, "the index is outside the tree")
    node, last = sha256(b"\0" + leaf).digest(), size - 1
    for sibling in map(bytes.fromhex, path):
        need(last > 0, "the path is too long")
        while index == last and index % 2 == 0:  # the last node of this level has no sibling
            index = last = last // 2
        node = sha256(b"\1" + (sibling + node if index % 2 else node + sibling)).digest()
        index, last = index // 2, last // 2
    need(last == 0, "the path is too short")
    return node


def _check_entry(entry: Object, index: int, c: _Checkpoint) -> None:
    forms.check(entry, forms.ENTRY, "entry")
    need(len(canonical(entry)) <= 56 << 10, "the entry exceeds 56 KiB")
    envelope, outcome = entry["envelope"], entry["outcome"]
    if entry["kind"] == "proof":
        forms.check(outcome, forms.PROOF_OUTCOME, "outcome")
        forms.check_envelope(envelope)
        is_accepting = outcome.get("verdict") in ("allowed", "recorded")
        need("verdict" not in outcome or is_accepting == (outcome["code"] == 0), "the verdict contradicts outcome.code")
        need(outcome["head"] in ("", envelope_digest(envelope)), "the head is not the digest of the proof")
    else:
        is_plain = envelope is None and not outcome.keys() & {"added", "code", "record", "ruling", "verdict"}
        need(is_plain, "only a proof entry can have an envelope or a decision")
    need((entry["region"], entry["index"]) == (c.region, index), "the entry has the wrong region or index")
    need(entry["time"] <= c.time, "the entry is later than the checkpoint")


def _digests(value: Any) -> list[Object]:
    if forms.fits(value, forms.TEXT_DIGEST):
        return [value]
    inner = [value[name] for name in sorted(value)] if type(value) is dict else value if type(value) is list else []
    return [digest for element in inner for digest in _digests(element)]


def _check_attachments(data: Object | None, attachments: list[Object]) -> None:
    unused = _digests(data) if attachments else []
    for text in attachments:
        got = text_digest(bytes.fromhex(text["salt"]), text["text"])
        hashes = [digest["sha256"] for digest in unused]
        need(got["sha256"] in hashes, "its arguments or another attachment differ from what the agent signed")
        signed = unused.pop(hashes.index(got["sha256"]))
        same = signed["length"] == got["length"] and abs(signed["entropy"] - got["entropy"]) <= 0.0101
        need(same, "an attachment's length or entropy differs from the signed value")


def _tips(state: Object, entry: Object, c: _Checkpoint) -> list[str]:
    """Verifies that no later entry changed the session, and returns its tips. See docs/spec/state-commitment.md."""
    record, chunk, (number, bit) = _base64(state["record"]), _base64(state["chunk"]), divmod(entry["index"], 2048)
    need(sha256(record).hexdigest() == entry["outcome"].get("record"), "the session's record does not match the entry")
    need(chunk[bit // 8] >> bit % 8 & 1, "a later entry has changed the session")
    root = _root(chunk, number, (c.size + 2047) // 2048, state["path"])
    commitment = sha256(b"bizra-state-v4:" + root + bytes.fromhex(state["rest"])).digest()
    need(root.hex() == state["root"] and commitment == c.state, "the state does not match the attested state")
    stream = io.BytesIO(record)
    match _cbor(stream, 4), stream.read():
        case [[str(), str(), list() | None, list() | None as tips, int(), int(), [bytes(), int(), int()]], _, _, _, _], b"":
            need(all(type(t) is list and list(map(type, t)) == [bytes, int, int] for t in tips or []), "a tip is malformed")
            return [tip[0].hex() for tip in tips or []]
    raise ValueError("not a session record")


def _cbor(stream: io.BytesIO, depth_max: int) -> Any:
    """Reads the part of CBOR that a session's record uses."""

    def take(count: int) -> bytes:
        data = stream.read(min(count, 65536))
        need(len(data) == count, "the record is truncated")
        return data

    kind, n = divmod(take(1)[0], 32)
    need(kind not in (5, 6) and n < 28 and (kind != 4 or depth_max > 0), "not a session record")
    if n >= 24:
        n = int.from_bytes(take(1 << n - 24), "big")
    if kind == 4:
        return [_cbor(stream, depth_max - 1) for _ in range(n)]
    return take(n) if kind == 2 else take(n).decode() if kind == 3 else {0: n, 1: -1 - n}.get(kind)


def _call_lines(record: Record) -> Iterator[str]:
    call, approval = record.call, record.approval
    if call:
        yield "arguments: " + (repr(call.arguments) if call.arguments else "not in this bundle")
    if approval and approval.approver:
        signer = (f"{approval.person!r} as " if approval.person else "") + repr(approval.approver)
        covers = "for these exact arguments" if approval.bound else "which does not bind the arguments"
        yield f"approved by {signer} in entry {approval.index}, with a {approval.kind} approval {covers}"
    elif approval:
        yield f"approval: {approval.kind}, so no signature was verified"
    if call and call.policy_hash:
        yield f"constitution: {call.policy_hash!r}"
    if call and call.result:
        yield f"result: {call.result}"


def _main() -> int:
    codes = (
        "Exit codes: 0 valid, and its call was allowed or it has none; 1 not checked; 3 not valid; "
        "7 valid, but its call was held, denied or only recorded; 9 signed with keys that have been replaced."
    )
    parser = argparse.ArgumentParser("python -m bizra.verify", epilog=codes)
    parser.add_argument("bundle", help="file created by `bizra bundle`, or - for standard input")
    parser.add_argument("--federation", type=Path, required=True, help="path to the trusted federation document")
    parser.add_argument("--pin", help="expected digest of the federation document")
    parser.add_argument("--ledger", help="path of the ledger that must contain the entry (default: any region in the federation)")
    args = parser.parse_args()
    try:
        bundle = sys.stdin.buffer.read(_BUNDLE_BYTES_MAX + 1) if args.bundle == "-" else Path(args.bundle)
        record = verify(bundle, args.federation, digest=args.pin, ledger=args.ledger)
    except EarlierKeys as error:
        print(error.reason, file=sys.stderr)
        return 9
    except (NotValid, OSError) as error:
        print(error, file=sys.stderr)
        return 3 if isinstance(error, NotValid) and error.step != "trust" else 1
    entry, told = record.entry, record.entry["kind"]
    if proof := entry["envelope"]:  # repr escapes what could control a terminal
        what = record.tool or proof["payload"]["action"]
        status = entry["outcome"].get("verdict") or ("accepted" if record.accepted else "denied")
        told = f"{what!r} by {proof['sender']['agent_id']!r}, {status}"
    below = len(record.path) > 1
    print(f"entry {entry['index']} of {record.ledger if below else 'region ' + entry['region']}: {told}")
    for line in _call_lines(record):
        print(line)
    for effect in record.effects:
        print("effect:", canonical(effect).decode())
    if "input_analysis" in entry:
        print("the leader's analysis of the input was not replayed: `bizra verify` replays it if the bundle includes the input")
    if record.levels_not_checked:
        print(f"levels above your document's federation: {record.levels_not_checked} (not verified)")
    for ledger, proves in record.path if below or record.levels_not_checked else []:
        print(f"path: {ledger}\n  {proves}")
    print(f"valid according to the federation document with digest {record.document_digest}")
    alone = "committed, not attested: no other region has verified it, so its owner could rewrite it"
    if below:
        alone = "not attested: a federation on the path has only one region, so its entries have not been independently verified"
    print("attested by " + ", ".join(record.cosigners) if record.attested else alone)
    if record.call and record.call.verdict != "allowed":
        print(f"the bundle is valid, but the call was not allowed: it was {record.call.verdict}", file=sys.stderr)
        return 7
    return 0


if __name__ == "__main__":
    sys.exit(_main())
