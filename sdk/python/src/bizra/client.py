"""Signs proofs, submits them to a region and reads its audit log. You don't need this module to guard tool calls."""

import asyncio
import os
import secrets
import time
import uuid
import warnings
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any, Literal, NamedTuple
from urllib.parse import quote

from ._canonical import SIGNED_FIELDS, Object, canonical, envelope_digest, need, text_digest
from ._effects import normalized
from ._guard import INVITATION, guard
from ._http import AccessEnded, Answer, Awaiting, Blocking, Error, Nodes, Pruned, Steps, Unreachable, operation
from ._key import Key
from ._region import Relay, node_urls

__all__ = [
    "AccessEnded",
    "ApprovalNeeded",
    "AsyncClient",
    "Client",
    "DegradedSearchWarning",
    "Error",
    "Key",
    "Proof",
    "ProofDenied",
    "Pruned",
    "Receipt",
    "Undecided",
    "Unreachable",
]

_Wait = Literal["attested", "root"]
_MEMORY_BYTES_MAX = 4096
_AGENT_PAGES_MAX = 10  # in which a key is looked up
_PAGE_ITEMS_MAX = 500


class Proof(NamedTuple):
    """A signed envelope and its attachments. Submitting it more than once is safe."""

    digest: str
    submission: bytes


@dataclass(frozen=True)
class Receipt:
    """The region's decision. A step's receipt is a node in the session graph and can be the parent of later steps."""

    digest: str
    session: str
    state: str
    members: Object = field(repr=False)  # all of them, such as `verdict`, `index`, `finality`, `fate` and `budget`

    def __getattr__(self, name: str) -> Any:
        """Makes each field an attribute, as in `receipt.finality`."""
        members = vars(self).get("members", {})  # copy and pickle ask for attributes before they set any
        if name not in members:
            raise AttributeError(f"this receipt has no {name!r}, only {', '.join(members)}")
        return members[name]


class DegradedSearchWarning(UserWarning):
    """Warns that `recall` may have missed memories, because semantic search was skipped."""


class ProofDenied(Error):
    """The region denied a proof. `name` is a code such as REJECT_FATE_VIOLATION. See docs/reference/reasons.md for `reason`."""

    def __init__(self, answer: Answer) -> None:
        r = self.members = answer.json()
        self.code, self.name, self.reason = int(r["code"]), str(r.get("name")), str(r.get("reason", ""))
        super().__init__(f"{self.name}: {r.get('message') or r.get('detail')}", answer.status)


class ApprovalNeeded(Error):
    """The memory requires approval. After an approver signs `grant`, pass this error to `remember` as `approved`."""

    def __init__(self, denied: ProofDenied, grant: Object, salt: bytes) -> None:
        super().__init__(f"{denied} Nothing was stored: an approver must sign `grant` as approval.grant", denied.status)
        self.grant, self._salt = grant, salt


class Undecided(Error):
    """The region may or may not have recorded `proof`. Resubmit it; signing again would create a second proof."""

    def __init__(self, cause: Error, proof: Proof) -> None:
        super().__init__(f"{cause} Submit the same proof again", cause.status)
        self.proof = proof


def _receipt(answer: Answer, digest: str) -> Receipt:
    if isinstance(ended := answer.error(), AccessEnded):
        raise ended

    r = answer.json()
    if type(r.get("code")) is int and r["code"] and (r.get("digest") or digest) == digest:
        raise ProofDenied(answer)
    if answer.status != 200:
        raise answer.error()
    if (r.get("digest"), r.get("code")) != (digest, 0):
        raise Error("The response is not the receipt for this proof. Is this the address of a bizra node?")
    return Receipt(digest, r.get("session", ""), r.get("state", ""), r)


class _Salted(NamedTuple):
    """A text whose digest must not change when it is signed again, because an approval names the digest."""

    salt: bytes
    text: str


def _detach(data: Object, names: Sequence[str], attachments: list[Object]) -> Object:
    """Replaces free texts by their digests, so that an operator can erase them."""
    data = dict(data)
    for name in names:
        value = data.get(name)
        salt, value = value if isinstance(value, _Salted) else (secrets.token_bytes(32), value)
        is_json = name in ("input", "directories") and value is not None
        if text := canonical(value).decode() if is_json else isinstance(value, str) and value:
            data[name] = text_digest(salt, text)
            attachments.append({"salt": salt.hex(), "text": text})
    return data


def _working_directories() -> Object:
    """Returns the directories against which the leader resolves the paths of a call."""
    here, home = Path.cwd(), Path.home()
    project = here
    for at in here, *here.parents:
        if at in (home, at.parent):
            break
        if os.path.lexists(at / ".git"):
            project = at
            break
    return {"dir": str(here), "project": str(project), "home": str(home)}


def _transition(data: Object, attachments: list[Object]) -> Object:
    """Completes the data of a transition, and adds its attachments to `attachments`."""
    data = {name: value for name, value in data.items() if value is not None}
    is_call = data.get("to", "computing") == "computing"
    if is_call and "input" in data and "directories" not in data:
        data["directories"] = _working_directories()

    if "meta" in data:
        data["meta"] = _detach(data["meta"], ["description", "rationale"], attachments)
    return _detach(data, ["input", "directories"], attachments)


def _described(data: Object, description: str) -> Object:
    if not description:
        return data
    return data | {"meta": {"description": description} | data.get("meta", {})}


def _policy_is_outdated(denied: ProofDenied) -> bool:
    # A first call that names an earlier federation document looks like a step of an unknown session.
    return denied.name == "REJECT_POLICY_MISMATCH" or denied.reason == "session-unknown"


class _Operations(Nodes):
    def __init__(
        self,
        key: Key | None = None,
        nodes: str | Sequence[str] | None = None,
        *,
        agent_id: str | None = None,
        agent_type: str = "PAT",
        token: str | None = None,
        ihsan: float = 1.0,
        snr: float = 1.0,
        retries: int = 8,
    ) -> None:
        """`nodes` are URLs of one region. Without them, the region is that of $BIZRA_INVITATION, $BIZRA_NODE or `bizra up`.

        An invitation gives the client its `key` and `agent_id` when it connects. Otherwise the default is a new key, and
        the name that the region has for it. `token` defaults to $BIZRA_TOKEN.
        `ihsan` and `snr` are the scores that proofs claim. A claim can only lower a result.
        """
        self.ihsan, self.snr, self._type, self._policy = ihsan, snr, agent_type, Object()
        self._relay = Relay() if nodes is None and INVITATION in os.environ else None
        self._id_given = bool(agent_id or self._relay)
        self._id_looked_up = False

        if self._relay:
            need(
                not (key or agent_id or token),
                f"{INVITATION} is set and determines this agent's identity: "
                "omit key, agent_id and token, or specify the nodes to use them with",
            )
            super().__init__([], retries)
            self._token = None  # $BIZRA_TOKEN is for some URL, and this region must not get it
            return

        super().__init__(node_urls(nodes), retries)
        self.key = key or Key()
        self.agent_id = agent_id or "agent-" + self.key.public[:16]
        self._token = (token or os.environ.get("BIZRA_TOKEN", "")).strip() or None

    def _connect(self) -> Steps[None]:
        """Joins with the invitation, unless the relay runs already."""
        if not self._relay or (self._nodes and self._relay.greeting()):
            return

        greeting = yield self._relay.start
        if "node" not in greeting:
            failure = Answer(greeting.get("status", 0), canonical(greeting)).error()
            raise Unreachable(str(failure), failure.status) if failure.status == 503 else failure

        self.key = yield lambda: Key.load(greeting["key"])
        self.agent_id, self._nodes = greeting["agent_id"], [greeting["node"]]

    def _request(self, path: str, token: str | None, body: bytes | None = None, **query: Any) -> Steps[Answer]:
        yield from self._connect()
        return (yield from super()._request(path, token, body, **query))

    def _where(self) -> str:
        return INVITATION if self._relay else super()._where()

    def _get(self, path: str, **query: Any) -> Steps[Answer]:
        answer = yield from self._request(path, self._token, **query)
        if answer.status in (401, 403) and path != "/v1/policy":  # the key may be a reader's, or may have signed the entry
            policy = yield from self._rules()
            answer = yield from self._request(path, self.key.token(f"{policy['federation']}/{policy['region']}"), **query)
        if answer.status != 200:
            raise answer.error()
        return answer

    def _rules(self) -> Steps[Object]:
        policy = self._policy or (yield from self._get("/v1/policy")).json()
        if "policy_hash" not in policy:
            raise Error("The response is not a policy. Is this the address of a bizra node?")
        self._policy = policy
        return policy

    def _registered_id(self) -> Steps[str | None]:
        """Returns the name under which the region has registered the key, or None."""
        with suppress(Error):  # most keys have their default name, which saves reading the list
            agent = (yield from self._get("/v1/agents/" + quote(self.agent_id, safe=""))).json()
            if agent.get("public_key") == self.key.public:
                return self.agent_id

        query: Object = {"limit": _PAGE_ITEMS_MAX}
        for _ in range(_AGENT_PAGES_MAX):
            page = (yield from self._get("/v1/agents", **query)).json()
            for agent in page.get("agents") or []:
                if agent["public_key"] == self.key.public:
                    return str(agent["agent_id"])
            if not page.get("next"):
                break
            query["after"] = page["next"]
        return None

    def _identify(self) -> Steps[None]:
        if self._id_given or self._id_looked_up:
            return
        with suppress(Error):  # a wrong id gets a denial that names the right one
            self.agent_id = (yield from self._registered_id()) or self.agent_id
        self._id_looked_up = True

    def _sign(self, action: str, data: Object, parent: Receipt | None = None) -> Steps[Proof]:
        """Signs any action of docs/spec/protocol.md, without submitting it. A step names its `parent`."""
        policy, attachments = (yield from self._rules()), list[Object]()
        yield from self._identify()
        if data.get("effects") is not None:
            data = data | {"effects": normalized(data["effects"])}

        data = _detach(({"session": parent.session} if parent else {"region": policy["region"]}) | data, ["reason"], attachments)
        if action == "memory.store":
            data = _detach(data, ["text"], attachments)
        if action == "session.transition":
            data = _transition(data, attachments)

        state_hash = ""
        if parent:
            state_hash = parent.digest
        elif action in ("session.open", "session.transition"):
            state_hash = policy["document_digest"]

        envelope: Object = {
            "version": "1.0.0",
            "envelope_id": str(uuid.uuid4()),
            "timestamp": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            "nonce": secrets.token_hex(32),
            "sender": {"agent_type": self._type, "agent_id": self.agent_id, "public_key": self.key.public},
            "payload": {"action": action, "data": data, "policy_hash": policy["policy_hash"], "state_hash": state_hash},
            "metadata": {"ihsan_score": self.ihsan, "snr_score": self.snr, "urgency": "REAL_TIME"},
        }
        digest = envelope_digest(envelope)
        envelope["signature"] = {
            "algorithm": "ed25519",
            "signed_fields": SIGNED_FIELDS,
            "value": self.key.sign(bytes.fromhex(digest)),
        }
        if not attachments:
            return Proof(digest, canonical(envelope))

        # A node decodes a submission fastest if the proof comes first, which is not the canonical order.
        return Proof(digest, b'{"proof":%b,"attachments":%b}' % (canonical(envelope), canonical(attachments)))

    def _submit(self, proof: Proof) -> Steps[Receipt]:
        """Returns the receipt of an accepted proof. Raises ProofDenied or Undecided."""
        try:
            return _receipt((yield from self._request("/v1/proofs", self._token, proof.submission)), proof.digest)
        except ProofDenied as denied:
            if _policy_is_outdated(denied):
                self._policy = {}
            if denied.name == "REJECT_ROLE_VIOLATION":  # an operator may register the key before the next proof
                self._id_looked_up = False
            raise
        except AccessEnded:
            raise
        except Error as error:
            raise Undecided(error, proof) from None

    def _record(self, action: str, data: Object, parent: Receipt | None = None) -> Steps[Receipt]:
        """Signs and submits. If the rules have changed, it signs again under the new ones."""
        try:
            return (yield from self._submit((yield from self._sign(action, data, parent))))
        except ProofDenied as denied:
            if not _policy_is_outdated(denied):
                raise
        return (yield from self._submit((yield from self._sign(action, data, parent))))

    sign, submit, record = operation(_sign), operation(_submit), operation(_record)

    @operation
    def open(self, /, session: str | None = None, **data: Any) -> Steps[Receipt]:
        """Opens a session without a call. `agents` names others who may continue it, and `tier` chooses its budget."""
        return self._record("session.open", {"session": session or secrets.token_hex(8)} | data)

    @operation
    def call(
        self,
        /,
        session: Receipt | str,
        tool: str,
        input: object = None,
        description: str = "",
        *,
        previous: Literal["done", "failed"] | None = None,
        tier: str | None = None,
        **data: Any,
    ) -> Steps[Receipt]:
        """Submits a tool call. The region derives its effects from `input`. Run the call only if this returns.

        `session` is the receipt of the step before, or the name of a new session, whose budget `tier` chooses.
        `previous` is the result of the call before. Without it, the record says that none was reported.
        `data` has further fields of `session.transition`, such as `effects` or `directories`.
        """
        data = _described(data, description) | {"tool": tool, "input": input, "previous": previous, "tier": tier}
        if isinstance(session, str):
            return self._record("session.transition", data | {"session": session})
        return self._record("session.transition", data, session)

    @operation
    def step(self, /, parent: Receipt, to: str, description: str = "", **data: Any) -> Steps[Receipt]:
        """Goes on to a state without a tool call. `data` has further fields, such as `previous` or `observation`."""
        return self._record("session.transition", _described(data, description) | {"to": to}, parent)

    @operation
    def branch(self, /, tip: Receipt, name: str, **data: Any) -> Steps[Receipt]:
        """Begins another line of work. The old tip stays one."""
        return self._record("session.branch", {"name": name} | data, tip)

    @operation
    def merge(self, /, tip: Receipt, *others: Receipt, **data: Any) -> Steps[Receipt]:
        """Replaces tips that are in the same state by one."""
        return self._record("session.merge", {"heads": [t.digest for t in (tip, *others)]} | data, tip)

    @operation
    def rollback(self, tip: Receipt, ancestor: Receipt, reason: str) -> Steps[Receipt]:
        """Replaces a tip by one in the state of an ancestor. The abandoned steps stay on record."""
        return self._record("session.rollback", {"ancestor": ancestor.digest, "reason": reason}, tip)

    @operation
    def receipt(self, digest: str) -> Steps[Receipt]:
        """Returns the receipt of a proof in the ledger. Its `code` is not 0 if the region has denied the proof."""
        r = (yield from self._get("/v1/proofs/" + quote(digest, safe=""))).json()
        if r.get("digest") != digest:
            raise Error("The response is not the receipt for this proof. Is this the address of a bizra node?")
        return Receipt(digest, r.get("session", ""), r.get("state", ""), r)

    @operation
    def attested(self, receipt: Receipt, timeout: float = 30, *, wait: _Wait = "attested") -> Steps[Receipt]:
        """Waits until other regions have checked a proof. Raises TimeoutError, or Error if there is no other region.

        With `wait="root"`, it waits until the proof has reached the root of a tree of federations.
        """
        answer = yield from self._wait(f"/v1/proofs/{receipt.digest}", timeout, wait)
        return _receipt(answer, receipt.digest)

    @operation
    def bundle(
        self, proof: Receipt | str | int | None = None, *, session: str = "", timeout: float = 30, wait: _Wait = "attested"
    ) -> Steps[bytes]:
        """Returns the bundle of a proof or of a session's state, for `bizra.verify`. Waits for a certificate, or the root's.

        Name an old proof by `receipt.index`. The node then reads it from its archive, or this raises Pruned.
        """
        kind, name = ("proofs", proof.digest if isinstance(proof, Receipt) else str(proof)) if proof else ("sessions", session)
        return (yield from self._wait(f"/v1/{kind}/{quote(name, safe='').replace('.', '%2E')}/bundle", timeout, wait)).body

    @operation
    def get(self, /, path: str, **query: Any) -> Steps[Object]:
        """Reads any path of docs/reference/http.md, such as /v1/sessions/ID/history."""
        return (yield from self._get(path, **query)).json()

    @operation
    def remember(self, /, text: str, scope: str, *, approved: ApprovalNeeded | None = None, **data: Any) -> Steps[str]:
        """Masks the secrets in a text, stores it unless the scope has it, and returns its id. Raises ApprovalNeeded for a team.

        `scope` is person, project:NAME or team:NAME. `data` may have `replaces` (an id), `sources` (ids) and `until` (Unix ms).
        """
        text = yield lambda: guard.mask(text.strip()) if text.strip() else ""
        if not 0 < len(text.encode()) <= _MEMORY_BYTES_MAX:
            raise ValueError(f"a memory must be 1 to {_MEMORY_BYTES_MAX} bytes, got {len(text.encode())}: store one short fact")
        ids = [data.get("replaces") or "0" * 64, *data.get("sources", ())]
        if any(len(one) != 64 or one.strip("0123456789abcdef") for one in ids):  # the ledger would keep it unmasked
            raise ValueError("replaces and sources must be full IDs (64 hex digits): put anything else in the text")
        try:
            search = canonical({"query": text, "scopes": [scope], "limit": 5})
            similar = (yield from self._as_agent("/v1/memories/search", search))["memories"]
        except Error as error:
            if error.status not in (401, 403):  # a new key registers itself with this proof
                raise
            similar = []
        for m in similar:
            if m.get("text") == text and data.get("replaces") in (None, m.get("replaces")):
                return str(m["id"])
        salt = approved._salt if approved else secrets.token_bytes(32)
        data |= {"scope": scope, "text": _Salted(salt, text)} | ({"approval": approved.grant["call"]} if approved else {})
        try:
            return (yield from self._record("memory.store", data)).digest
        except ProofDenied as denied:
            if not str(denied.members.get("reason")).startswith("approval-"):  # no approval helps, as after a rejection
                raise
            named = [scope, text_digest(salt, text)["sha256"], data.get("replaces", ""), ",".join(data.get("sources", ()))]
            call = sha256("\n".join(["bizra-memory-v1", *named, str(data.get("until", 0)), ""]).encode()).hexdigest()
            where = {"person": "home", "team": "remote"}.get(scope.partition(":")[0], "project")
            grant = {"agent_id": self.agent_id, "call": call, "effects": [{"does": "write", "what": "memory", "where": where}]}
            raise ApprovalNeeded(denied, grant | {"once": True}, salt) from None

    @operation
    def recall(self, /, query: str = "", scopes: Sequence[str] = (), limit: int = 10) -> Steps[list[Object]]:
        """Searches the memories that this key may read, the best first. Without a query, it lists the newest."""
        page_max = 100
        found: list[Object] = []
        while True:
            wanted = min(limit - len(found), page_max)
            after = found[-1]["index"] if found else 0
            body = canonical({"query": query, "scopes": list(scopes), "limit": wanted, "after": after})
            response = yield from self._as_agent("/v1/memories/search", body)
            if reason := response.get("degraded"):
                warnings.warn(f"memory search is degraded: {reason}", DegradedSearchWarning, stacklevel=1)

            page = response["memories"]
            found += page
            if len(found) >= limit or len(page) < wanted:
                return found

    @operation
    def memory(self, id: str) -> Steps[Object]:
        """Returns a memory with its history, by its id or the first digits."""
        return self._as_agent("/v1/memories/" + quote(id, safe="").replace(".", "%2E"))

    @operation
    def forget(self, id: str) -> Steps[Receipt]:
        """Erases a memory of this key's owner, by its whole id."""
        return self._record("memory.forget", {"memory": id})

    def _as_agent(self, path: str, body: bytes | None = None) -> Steps[Object]:
        """Reads with the key and never with the client's token, which may reach the memories of others."""
        policy = yield from self._rules()
        answer = yield from self._request(path, self.key.token(f"{policy['federation']}/{policy['region']}"), body)
        if answer.status != 200:
            raise answer.error()
        return answer.json()

    def _wait(self, path: str, timeout: float, wait: _Wait) -> Steps[Answer]:
        end, is_bundle = time.monotonic() + timeout, path.endswith("/bundle")
        while True:
            try:
                answer = yield from self._get(path, wait=wait, timeout=f"{min(max(end - time.monotonic(), 0.001), 25):.3f}s")
                if is_bundle or answer.json().get("finality") == wait:
                    return answer
            except Error as error:
                if not is_bundle or error.status != 409:
                    raise
            if time.monotonic() >= end:
                raise TimeoutError(f"still not attested after {timeout} s: run `bizra status` for details. No proof was lost")
            yield 0.1


class Client(_Operations, Blocking):
    """An agent's connection to a region. Safe for use from multiple threads."""

    def __enter__(self) -> Client:
        self._run(self._connect())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections, and releases the lease of a reusable invitation."""
        while self._pools:
            self._pools.popitem()[1].close()
        if self._relay:
            self._relay.close()


class AsyncClient(_Operations, Awaiting):
    """The async version of Client."""

    async def __aenter__(self) -> AsyncClient:
        await self._run(self._connect())
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections, and releases the lease of a reusable invitation."""
        while self._pools:
            await self._pools.popitem()[1].aclose()
        if self._relay:
            await asyncio.to_thread(self._relay.close)
