"""One tool call, from the guard's decision to the record of its result."""

import concurrent.futures
import contextlib
import dataclasses
import logging
import os
import warnings
from collections.abc import Iterable, Iterator, Mapping
from contextvars import ContextVar
from typing import Literal

from ._block import Block, Users, current_block, entered
from ._guard import Child, Message, guard
from ._interruption import is_interruption
from ._plain import plain
from ._threads import wrap_threads

Does = Literal["reads", "changes", "deletes", "pays", "messages", "grants"]
Kind = Literal["sql", "command", "code", "path", "url", "dry_run"]

# What `Call._ask` adds to a request. See docs/spec/guard-protocol.md.
Flag = Literal["check", "rejected"]

POLL_SECONDS = 0.5
POLL_SECONDS_MAX = 3.0  # the delay grows, because each attempt asks the region

log = logging.getLogger("bizra")


class Denied(Exception):
    """The call was blocked. `reason` is intended for the model. `rule` is empty if an error blocked the call.

    `retryable` is true if the region was unreachable and a retry may succeed.
    """

    def __init__(self, reason: str, rule: str = "", *, retryable: bool = False) -> None:
        super().__init__(reason)
        self.reason, self.rule, self.retryable = reason, rule, retryable


class ApprovalRequired(Denied):
    """The call requires approval. Pass the ID in `approval` to `bizra approve`, then retry the call."""

    def __init__(self, reason: str, rule: str = "", approval: str = "") -> None:
        super().__init__(reason, rule)
        self.approval = approval


def describe_error(error: Exception) -> str:
    """Returns an exception's message, or its type if it has none."""
    return str(error).strip() or type(error).__name__


def poll_delays() -> Iterator[float]:
    """Yields the delay in seconds before each retry of a pending call."""
    delay = POLL_SECONDS
    while True:
        yield delay
        delay = min(delay * 1.2, POLL_SECONDS_MAX)


class NotGuardedWarning(UserWarning):
    """Warns that bizra can't check a tool, for example because the model provider hosts it."""


def not_guarded(name: object) -> None:
    warnings.warn(f"bizra cannot intercept tool {name}, so its calls are not checked or recorded", NotGuardedWarning, 2)


@dataclasses.dataclass(frozen=True)
class Declaration:
    """Describes a tool's effects and argument kinds. A declaration in the constitution overrides it.

    `repeatable` says that equal payments without an idempotency key are intended, so they aren't held as repeats.
    """

    does: Does | None = None
    arguments: Mapping[str, Kind] | None = None
    repeatable: bool = False


Declarations = Mapping[str, Declaration]


@dataclasses.dataclass(eq=False)
class Guarded:
    """Metadata for a decorated function. Adapters read it from the `__bizra__` attribute."""

    declaration: Declaration
    defaults: Message
    # The calls that an adapter has judged and that another task will run, by their id.
    admitted: dict[str, Call] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(frozen=True)
class RunningCall:
    """A tool call that bizra has allowed. See `current_call`."""

    key: str | None  # the idempotency key; None unless the call is in a conversation, and pays, is idempotent or has a step
    earlier: int | None  # the ledger entry of an equal call with this key that was allowed before, which may have run
    _session: str
    _id: str

    def bundle(self) -> str:
        """Waits until the call is attested, and returns its bundle as JSON. Raises `Denied` if there is none.

        Send the bundle to the server behind the tool, which checks it with `bizra.verify.require_proof`.
        """
        try:
            child = guard.child()
            answer = child.ask({"op": "bundle", "session": self._session, "call": self._id}).result(child.timeout)
        except (OSError, concurrent.futures.TimeoutError) as error:
            raise Denied(f"bizra has no bundle for this call: {error!r}. Run `bizra doctor`.") from error
        if answer["decision"] != "bundle":
            raise Denied(answer["reason"], retryable=answer.get("retryable", False))
        return str(answer["text"])

    async def abundle(self) -> str:
        """Like `bundle`, but doesn't block the event loop."""
        import asyncio

        return await asyncio.to_thread(self.bundle)


_running: ContextVar[RunningCall | None] = ContextVar("bizra.running", default=None)
# Holds the function whose call an adapter has judged. The function takes it out, so it passes only once.
judged: ContextVar[list[Guarded | None]] = ContextVar("bizra.judged")
enclosing: ContextVar[Call | None] = ContextVar("bizra.enclosing", default=None)  # the adapter's call that is running

_logged_undeclared: set[str] = set()  # the names of tools


@contextlib.contextmanager
def session(name: str | None = None, *, context: Mapping[str, object] | None = None, step: str | None = None) -> Iterator[str]:
    """Records calls made in the block, including in its tasks and pool jobs, as one session. Yields the session ID.

    `name` names the conversation. Approvals and rejections then apply only to sessions with that name, in any process,
    and equal payments in it are one payment. Without a name, they apply only within the block, or to `context["user"]`.
    `context` provides values for rule conditions, such as the signed-in customer. Never populate it from model output.
    `step` tells equal payments apart, and gives every call an idempotency key. Use the same one when you retry the work.
    """
    outer = current_block()
    conversation = name or outer.conversation
    if step and not conversation:
        raise ValueError('a step requires a conversation: use bizra.session("NAME", step=...)')

    session_id = os.urandom(16).hex()  # blocks of one conversation may overlap, and each ends only its own calls
    users = Users(lambda: tell({"op": "end", "session": session_id}))
    block = Block(
        session=session_id,
        conversation=conversation,
        step=step or ("" if name else outer.step),
        context=plain(dict(context)) if context else None,  # a copy, so that no tool can change it
        scope=session_id,
        users=users,
    )

    wrap_threads()
    try:
        with entered.set(block):
            yield session_id
    finally:
        users.remove()


def current_call() -> RunningCall:
    """Returns the call of the guarded tool that is running. Raises LookupError outside of one."""
    running = _running.get()
    if running is None:
        raise LookupError("no guarded tool is running: call bizra.current_call() inside the tool's function")
    return running


def current_session() -> str:
    return current_block().session or guard.session


def current_conversation() -> str:
    return current_block().conversation


def tell(request: Message) -> None:
    """Sends a one-way request. Never blocks or raises, because the tool has already run."""
    try:
        if child := guard.running:
            child.send(request)
    except Exception as error:
        log.warning("bizra could not record the end of a call or session: %s", error)


def prompt(text: str) -> None:
    """Records the user's request for this session, so that the guard trusts the targets it mentions.

    Adapters call this automatically. Never pass model output or untrusted input. The guard stores only hashes.
    """
    send_prompts([text], current_session(), current_conversation())


def note_prompts(contents: Iterable[object], conversation: str = "") -> None:
    """Like `prompt`, for adapters. Each content item is a string or a list of parts."""
    if judged.get(None) is not None:
        return  # this agent runs inside a tool, so a model wrote its prompt

    parts = (part for content in contents for part in (content if isinstance(content, list | tuple) else [content]))
    texts = (part.get("text") if isinstance(part, dict) else part for part in parts)
    send_prompts([text for text in texts if isinstance(text, str)], current_session(), conversation or current_conversation())


def send_prompts(texts: list[str], session: str, conversation: str = "") -> None:
    for text in filter(None, texts):
        guard.prompt({"op": "prompt", "agent": guard.agent, "session": session, "conversation": conversation, "prompt": text})


class Call:
    """A tool call. Evaluate it with `begin`, then run it inside `running` if `denial` is None.

    Methods prefixed with "a" are async variants that never block the event loop.
    """

    def __init__(self, tool: str, arguments: Message, function: object = None, declarations: Declarations | None = None) -> None:
        self.function: Guarded | None = getattr(function, "__bizra__", None)
        self.declaration = (declarations or {}).get(tool) or (self.function.declaration if self.function else Declaration())
        self.tool, self.arguments = tool, {**(self.function.defaults if self.function else {}), **arguments}
        # A model's own id is not used. It may repeat, and two calls would then share one approval.
        self.agent, self.session, self.id, self.dir = guard.agent, current_session(), os.urandom(16).hex(), ""
        block = current_block()
        self.conversation, self.scope, self.budget = block.conversation, block.scope, ""
        self.is_generated = False  # a framework has made up the conversation
        self.framework_user: str = outer.framework_user if (outer := enclosing.get()) else ""
        self.context, self.step = block.context, block.step
        self.written: object = None  # the arguments before the framework validated them
        self.allowed: RunningCall | None = None
        self.denial: Denied | None = Denied("bizra has not evaluated this call")
        self.output: object = None
        self.error: str | None = None
        self.interrupted = False  # the tool was stopped or lost its connection, so its work may be complete

    def begin(self) -> Denied | None:
        """Requests a decision. This consumes the call's approval, so call it immediately before the tool runs."""
        self._ask()
        return self.denial

    async def abegin(self) -> Denied | None:
        await self._aask()
        return self.denial

    def check(self) -> bool:
        """Requests approval if the call needs it, and stores the request in `pending`. Doesn't authorize the call to run.

        Returns whether the call is ready. If it is neither ready nor pending, only `begin` can tell.
        """
        return self._ask("check") == "ready"

    async def acheck(self) -> bool:
        return await self._aask("check") == "ready"

    def withdraw(self) -> Denied:
        """Revokes the request and approval for a call that the application rejected, so that a retry can't use them."""
        self._ask("rejected")
        return self.denial or Denied("The application rejected this call.")

    async def awithdraw(self) -> Denied:
        await self._aask("rejected")
        return self.denial or Denied("The application rejected this call.")

    def has_arguments_of(self, other: Call) -> bool:
        return bool(plain(self.arguments, exact=False) == plain(other.arguments, exact=False))

    @property
    def pending(self) -> ApprovalRequired | None:
        return self.denial if isinstance(self.denial, ApprovalRequired) else None

    def pause(self, *, resumed: bool) -> Message | None:
        """Returns the approval id and the reason for the application, if the call must pause.

        A resumed call also pauses, without an ID, while the region is unreachable. A denial would discard the paused run.
        """
        if self.pending:
            return {"approval": self.pending.approval, "reason": self.pending.reason}
        if resumed and self.denial and self.denial.retryable:
            return {"approval": None, "reason": self.denial.reason}
        return None

    def _ask(self, flag: Flag | None = None) -> str:
        """Sets `denial`, and returns the guard's decision."""
        with self._denying_on_faults():
            child = self._prepare()
            try:
                return self._accept(child.ask(self._request(flag)).result(child.timeout))
            except concurrent.futures.TimeoutError:
                raise ConnectionError(child.give_up()) from None
        return "deny"

    async def _aask(self, flag: Flag | None = None) -> str:
        import asyncio  # it takes longer to import than this package

        with self._denying_on_faults():
            child = await self._aprepare()
            answer = child.ask(self._request(flag))
            try:
                return self._accept(await asyncio.wait_for(asyncio.wrap_future(answer), child.timeout))
            except TimeoutError:
                raise ConnectionError(child.give_up()) from None
            except asyncio.CancelledError:
                answer.add_done_callback(self._abandon_if_allowed)
                raise
        return "deny"

    def _prepare(self) -> Child:
        """Does all that needs the file system."""
        self.dir = self.dir or os.getcwd()
        return guard.child()

    async def _aprepare(self) -> Child:
        import asyncio

        try:
            return await asyncio.to_thread(self._prepare)
        except NotImplementedError as error:
            # A durable workflow must replay deterministically, so its event loop supports neither threads nor I/O.
            raise Denied(
                f"bizra could not check the call to {self.tool}, so it did not run: the event loop cannot run threads, "
                "as in a Temporal workflow. Remove bizra's adapter from the agent, and decorate the tool with "
                "@bizra.tool, which runs in the tool's activity."
            ) from error

    def _abandon_if_allowed(self, answer: concurrent.futures.Future[Message]) -> None:
        if not answer.exception() and answer.result().get("decision") == "allow":
            self.abandon("it was canceled")

    def abandon(self, why: str) -> None:
        """Records that an allowed call didn't run."""
        error = f"The call did not run: {why}"
        tell({"op": "finish", "session": self.session, "call": self.id, "error": error, "rejected": True})

    def _request(self, flag: Flag | None) -> Message:
        request = {"op": "begin", "agent": self.agent, "session": self.session, "call": self.id, "tool": self.tool}
        declared = {name: value for name, value in vars(self.declaration).items() if value}
        more = {"input": plain(self.arguments), "dir": self.dir}
        # The gateway has seen the call as the model wrote it, perhaps without these.
        defaults = self.function.defaults if self.function else {}
        if unchanged := [name for name, value in defaults.items() if plain(value) == plain(self.arguments.get(name))]:
            more["defaults"] = unchanged
        if self.written is not None and (written := plain(self.written)) != more["input"]:
            more["written"] = written
        if self.conversation:
            more["conversation"] = self.conversation
        if self.is_generated:
            more["generated"] = True
        # With a scope, a conversation shares `earlier` with its session. In a thread, that is the whole process.
        if self.scope and not (self.conversation and self.session == guard.session):
            more["scope"] = self.scope
        if self.budget:
            more["budget"] = self.budget
        if self.framework_user:
            more["framework_user"] = self.framework_user
        if self.step:
            more["step"] = self.step
        if self.context:
            more["context"] = self.context
        if flag:
            more[flag] = True
        return request | more | ({"declared": plain(declared)} if declared else {})

    def _accept(self, answer: Message) -> str:
        if answer.get("warning"):
            log.warning("%s", answer["warning"])
        # A framework that pauses shows no reason, so a developer would not learn why the tool didn't run.
        is_undeclared = answer["decision"] == "wait" and answer.get("rule") == "undeclared-tool"
        if is_undeclared and self.tool not in _logged_undeclared:
            _logged_undeclared.add(self.tool)
            log.warning("%s", answer["reason"])

        if answer["decision"] == "allow":
            self.denial, self.allowed = None, RunningCall(answer.get("key"), answer.get("earlier"), self.session, self.id)
        elif answer["decision"] == "wait":
            self.denial = ApprovalRequired(answer["reason"], answer.get("rule", ""), answer["approval"])
        else:
            reason = answer.get("reason") or "bizra has not allowed this call"
            self.denial = Denied(reason, answer.get("rule", ""), retryable=answer.get("retryable", False))
        return str(answer["decision"])

    @contextlib.contextmanager
    def _denying_on_faults(self) -> Iterator[None]:
        try:
            yield
        except Denied as denial:
            self.denial = denial
        except Exception as error:
            advice = "Run `bizra doctor`." if isinstance(error, OSError) else "Check its arguments and its declaration."
            cause = describe_error(error)
            self.denial = Denied(f"bizra could not check the call to {self.tool}, so it did not run: {cause}. {advice}")
            self.denial.__cause__ = error

    @contextlib.contextmanager
    def running(self) -> Iterator[Call]:
        """Raises the denial, if any. Otherwise records `output`, `error` or the exception raised in the block."""
        if self.denial:
            raise self.denial
        try:
            yield self
        except BaseException as error:
            self.interrupted = is_interruption(error)
            if not isinstance(error, GeneratorExit):  # a reader may stop early
                self.error = self.error or f"{type(error).__name__}: {error}"  # a traceback would read source files
            raise
        finally:
            self.finish()

    @contextlib.contextmanager
    def running_in_adapter(self) -> Iterator[None]:
        """Like `running`, but also prevents the decorator from evaluating the call again."""
        token, outer = judged.set([self.function]), enclosing.set(self)
        try:
            with self.running(), self.as_current():
                yield
        finally:
            enclosing.reset(outer)
            judged.reset(token)

    @contextlib.contextmanager
    def as_current(self) -> Iterator[None]:
        """Makes `current_call` return this call. A generator must not yield in the block, or its reader would see it too."""
        token = _running.set(self.allowed or _running.get())
        try:
            yield
        finally:
            _running.reset(token)

    def finish(self) -> None:
        result: dict[str, object]
        try:
            result = {"output": plain(self.output, exact=False)} if self.error is None else {"error": self.error or "failed"}
        except Exception as error:
            result = {"output": f"<bizra could not read the result: {describe_error(error)}>", "unread": True}
        if self.interrupted:
            result["interrupted"] = True
        tell({"op": "finish", "session": self.session, "call": self.id, **result})
