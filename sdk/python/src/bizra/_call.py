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

from ._guard import Child, Message, guard
from ._plain import plain

Does = Literal["reads", "changes", "deletes", "pays", "messages", "grants"]
Kind = Literal["sql", "command", "code", "path", "url", "dry_run"]

# What `Call._ask` adds to a request. See docs/reference/guard-protocol.md.
Flag = Literal["check", "rejected"]

POLL_SECONDS = 0.5
POLL_SECONDS_MAX = 3.0  # the delay grows, because each attempt asks the region

log = logging.getLogger("bizra")


class Denied(Exception):
    """The call did not run. `reason` is written for the model. `rule` is empty if a fault blocked the call.

    `retryable` is true if the region was unreachable, so that the same call may succeed later.
    """

    def __init__(self, reason: str, rule: str = "", *, retryable: bool = False) -> None:
        super().__init__(reason)
        self.reason, self.rule, self.retryable = reason, rule, retryable


class ApprovalRequired(Denied):
    """The call did not run. It will if it is repeated after a person has run `bizra approve` with the id `approval`."""

    def __init__(self, reason: str, rule: str = "", approval: str = "") -> None:
        super().__init__(reason, rule)
        self.approval = approval


def poll_delays() -> Iterator[float]:
    """Yields the seconds to sleep before each further attempt of a pending call."""
    delay = POLL_SECONDS
    while True:
        yield delay
        delay = min(delay * 1.2, POLL_SECONDS_MAX)


class NotGuardedWarning(UserWarning):
    """A tool runs where bizra cannot check it, for example at the model's provider."""


def not_guarded(name: object) -> None:
    warnings.warn(f"bizra neither checks nor records the tool {name}, because it cannot intercept it", NotGuardedWarning, 2)


@dataclasses.dataclass(frozen=True)
class Declaration:
    """What a tool does, and what its arguments are. A declaration in the constitution replaces it."""

    does: Does | None = None
    arguments: Mapping[str, Kind] | None = None


Declarations = Mapping[str, Declaration]


@dataclasses.dataclass(eq=False)
class Guarded:
    """What the decorator knows about a function. Adapters find it in the attribute `__bizra__`."""

    declaration: Declaration
    defaults: Message
    # The arguments of calls that an adapter has judged and that another task will run, by the call's id.
    admitted: dict[str, Message] = dataclasses.field(default_factory=dict)


_session: ContextVar[str] = ContextVar("bizra.session", default="")
_conversation: ContextVar[str] = ContextVar("bizra.conversation", default="")  # a name that the application chose
_context: ContextVar[object] = ContextVar("bizra.context", default=None)
# Holds the function whose call an adapter has judged. The function takes it out, so it passes only once.
judged: ContextVar[list[Guarded | None]] = ContextVar("bizra.judged")
enclosing: ContextVar["Call | None"] = ContextVar("bizra.enclosing", default=None)  # the adapter's call that is running


@contextlib.contextmanager
def session(name: str | None = None, *, context: Mapping[str, object] | None = None) -> Iterator[str]:
    """Records the calls of the block, and of the tasks that it starts, as one session. Yields the session's id.

    With a `name`, an approval or a rejection is only for sessions of that name, in any process.
    `context` has facts for the conditions of rules, such as the customer who is signed in. Never take it from the model.
    """
    facts = _context.set(plain(dict(context)) if context else None)  # a copy, so that no tool can change it
    conversation = _conversation.set(name or _conversation.get())
    name = name or os.urandom(16).hex()
    token = _session.set(name)
    try:
        yield name
    finally:
        _session.reset(token)
        _conversation.reset(conversation)
        _context.reset(facts)
        tell({"op": "end", "session": name})


def current_session() -> str:
    return _session.get() or guard.session


def current_conversation() -> str:
    return _conversation.get()


def tell(request: Message) -> None:
    """Sends a request that has no answer. It neither blocks nor raises, because the tool has run already."""
    try:
        if child := guard.running:
            child.send(request)
    except Exception as error:
        log.warning("bizra could not record the end of a call or session: %s", error)


def prompt(text: str) -> None:
    """Tells the guard what the person asked for in this session, so that the targets in it count as theirs.

    The adapters do that by themselves. Never pass a text of a model or a stranger. The guard keeps only hashes.
    """
    send_prompts([text], current_session(), _conversation.get())


def note_prompts(contents: Iterable[object], conversation: str = "") -> None:
    """Is `prompt` for an adapter. A content is a text, or a list of parts."""
    if judged.get(None) is not None:
        return  # this agent runs inside a tool, so a model wrote its prompt

    parts = (part for content in contents for part in (content if isinstance(content, list | tuple) else [content]))
    texts = (part.get("text") if isinstance(part, dict) else part for part in parts)
    send_prompts([text for text in texts if isinstance(text, str)], current_session(), conversation or _conversation.get())


def send_prompts(texts: list[str], session: str, conversation: str = "") -> None:
    for text in filter(None, texts):
        guard.prompt({"op": "prompt", "agent": guard.agent, "session": session, "conversation": conversation, "prompt": text})


class Call:
    """A call of a tool. Judge it with `begin`, and run it inside `running` if `denial` is None.

    A method whose name has the prefix "a" is for an event loop, which it never blocks.
    """

    def __init__(self, tool: str, arguments: Message, function: object = None, declarations: Declarations | None = None) -> None:
        self.function: Guarded | None = getattr(function, "__bizra__", None)
        self.declaration = (declarations or {}).get(tool) or (self.function.declaration if self.function else Declaration())
        self.tool, self.arguments = tool, {**(self.function.defaults if self.function else {}), **arguments}
        # A model's own id is not used. It may repeat, and two calls would then share one approval.
        self.agent, self.session, self.id, self.folder = guard.agent, current_session(), os.urandom(16).hex(), ""
        self.conversation = _conversation.get()
        self.context = _context.get()
        self.denial: Denied | None = Denied("bizra has not judged this call")
        self.output: object = None
        self.error: str | None = None

    def begin(self) -> Denied | None:
        """Asks the guard. That uses up the call's approval, so call it only right before the tool runs."""
        self._ask()
        return self.denial

    async def abegin(self) -> Denied | None:
        await self._aask()
        return self.denial

    def check(self) -> bool:
        """Files the call's request if it requires approval, and `pending` then has it. The call may not run yet.

        Returns whether the call is ready. If it is neither ready nor pending, only `begin` can tell.
        """
        return self._ask("check") == "ready"

    async def acheck(self) -> bool:
        return await self._aask("check") == "ready"

    def withdraw(self) -> Denied:
        """Ends the request and the approval of a call that the application has rejected, so that no repeat can use them."""
        self._ask("rejected")
        return self.denial or Denied("The application rejected this call.")

    async def awithdraw(self) -> Denied:
        await self._aask("rejected")
        return self.denial or Denied("The application rejected this call.")

    @property
    def pending(self) -> ApprovalRequired | None:
        return self.denial if isinstance(self.denial, ApprovalRequired) else None

    def pause(self, *, resumed: bool) -> Message | None:
        """Returns the approval id and the reason for the application, if the call must pause.

        A resumed call also pauses, without an id, while the region is unreachable. A denial would lose the pause.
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
            child = await asyncio.to_thread(self._prepare)
            answer = child.ask(self._request(flag))
            try:
                return self._accept(await asyncio.wait_for(asyncio.wrap_future(answer), child.timeout))
            except asyncio.TimeoutError:
                raise ConnectionError(child.give_up()) from None
            except asyncio.CancelledError:
                answer.add_done_callback(self._abandon_if_allowed)
                raise
        return "deny"

    def _prepare(self) -> Child:
        """Does all that needs the file system."""
        self.folder = self.folder or os.getcwd()
        return guard.child()

    def _abandon_if_allowed(self, answer: "concurrent.futures.Future[Message]") -> None:
        if not answer.exception() and answer.result().get("decision") == "allow":
            self.abandon("it was canceled")

    def abandon(self, why: str) -> None:
        """Records that a call which the guard has allowed does not run."""
        self.error = f"The call did not run: {why}"
        self.finish()

    def _request(self, flag: Flag | None) -> Message:
        request = {"op": "begin", "agent": self.agent, "session": self.session, "call": self.id, "tool": self.tool}
        declared = {name: value for name, value in vars(self.declaration).items() if value}
        more = {"input": plain(self.arguments), "folder": self.folder}
        # The gateway has seen the call as the model wrote it, perhaps without these.
        defaults = self.function.defaults if self.function else {}
        if unchanged := [name for name, value in defaults.items() if plain(value) == plain(self.arguments.get(name))]:
            more["defaults"] = unchanged
        if self.conversation:
            more["conversation"] = self.conversation
        if self.context:
            more["context"] = self.context
        if flag:
            more[flag] = True
        return request | more | ({"declared": plain(declared)} if declared else {})

    def _accept(self, answer: Message) -> str:
        if answer.get("warning"):
            log.warning("%s", answer["warning"])
        if answer["decision"] == "allow":
            self.denial = None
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
        except Exception as error:
            advice = "Run `bizra doctor`." if isinstance(error, OSError) else "Check its arguments and its declaration."
            self.denial = Denied(f"bizra could not check the call of {self.tool}, so it did not run: {error}. {advice}")
            self.denial.__cause__ = error

    @contextlib.contextmanager
    def running(self) -> Iterator["Call"]:
        """Raises the denial, if there is one. Otherwise it records `output`, `error` or the exception of the block."""
        if self.denial:
            raise self.denial
        try:
            yield self
        except BaseException as error:
            if not isinstance(error, GeneratorExit):  # a reader may stop early
                self.error = f"{type(error).__name__}: {error}"  # a traceback would read source files
            raise
        finally:
            self.finish()

    @contextlib.contextmanager
    def running_in_adapter(self) -> Iterator[None]:
        """Is like `running`, and keeps the decorator from judging the call again."""
        token, outer = judged.set([self.function]), enclosing.set(self)
        try:
            with self.running():
                yield
        finally:
            enclosing.reset(outer)
            judged.reset(token)

    def finish(self) -> None:
        result: dict[str, object]
        try:
            result = {"output": plain(self.output, exact=False)} if self.error is None else {"error": self.error or "failed"}
        except Exception as error:
            result = {"output": f"<bizra could not read the result: {error}>", "unread": True}
        tell({"op": "finish", "session": self.session, "call": self.id, **result})
