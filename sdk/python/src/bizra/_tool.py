"""The decorator that governs a function."""

import annotationlib
import contextlib
import functools
import inspect
import sys
import time
import weakref
from collections import deque
from collections.abc import AsyncGenerator, Callable, Generator, Mapping
from typing import Any, cast, overload

from ._call import Call, Declaration, Does, Guarded, Kind, judged, log, poll_delays
from ._guard import Message

ITEMS_MAX = 1000  # the record of a generator has its last items
# Frameworks pass these to a tool. They are not the model's arguments, and they differ in each run.
CONTEXTS = {"RunContext", "RunContextWrapper", "ToolContext", "ToolRuntime"}

_UNNAMED = (
    "Approval %s is for a call in an unnamed session or in a thread, so a retry elsewhere can't use it. "
    'Make the call in `with bizra.session("NAME"):`, also in a thread, or give the tool `wait=`.'
)

# The decorated functions by name, for a framework that does not show a tool's function.
by_name: weakref.WeakValueDictionary[str, Callable[..., Any]] = weakref.WeakValueDictionary()


@overload
def tool[F: Callable[..., Any]](does: F, /) -> F: ...
@overload
def tool[F: Callable[..., Any]](
    does: Does | None = None,
    /,
    *,
    arguments: Mapping[str, Kind] | None = None,
    repeatable: bool = False,
    name: str | None = None,
    wait: float = 0,
) -> Callable[[F], F]: ...
def tool(does: Any = None, /, *, name: str | None = None, wait: float = 0, **declared: Any) -> Any:
    """Checks each call to a function before it runs and records the result. `Declaration` describes the first parameters.

    A blocked call raises `Denied`. A call that requires approval raises `ApprovalRequired` unless it is approved within
    `wait` seconds. Retryable denials are retried for the same period. A generator is checked when its first item is read.
    """
    if callable(does):
        return tool()(does)
    declaration = Declaration(does, **declared)
    return lambda function: Gate(function, name or function.__name__, declaration, wait).wrapper


def _warn_if_unnamed(call: Call) -> None:
    """Tells the developer if a retry in another block couldn't use the approval that the call waits for."""
    has_user = isinstance(call.context, dict) and call.context.get("user") not in (None, "")
    if call.pending and call.scope and not (call.conversation or has_user):
        log.warning(_UNNAMED, call.pending.approval)


class Gate:
    """Guards one function. `wrapper` is the same kind of callable as the function, because frameworks inspect it."""

    def __init__(self, function: Callable[..., Any], name: str, declaration: Declaration, wait: float) -> None:
        self.function, self.name, self.wait = function, name, wait
        # An annotation may name a class that is defined later, or imported only for type checkers.
        self.signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
        defaults = {p.name: p.default for p in self.signature.parameters.values() if p.default is not p.empty}
        # A Pydantic `Field` is no value. The framework that validates the call replaces it.
        self.guarded = Guarded(declaration, {n: v for n, v in defaults.items() if type(v).__name__ != "FieldInfo"})
        self.wrapper = by_name[name] = functools.wraps(function)(self._wrap())
        cast(Any, self.wrapper).__bizra__ = self.guarded

    def _named(self, args: tuple[Any, ...], kwargs: Message) -> Message:
        named = dict(self.signature.bind(*args, **kwargs).arguments)
        for i, p in enumerate(self.signature.parameters.values()):
            if (i == 0 and p.name in ("self", "cls")) or type(named.get(p.name)).__name__ in CONTEXTS:
                named.pop(p.name, None)
            elif p.kind is p.VAR_KEYWORD and not named.keys() & named.get(p.name, {}).keys():
                named.update(named.pop(p.name, {}))
        return named

    def _judged_call(self, named: Message) -> Call | None:
        """Returns a placeholder if an adapter has judged the call, and records it."""
        placeholder = Call(self.name, {})
        with contextlib.suppress(LookupError, ValueError):
            judged.get().remove(self.guarded)
            return placeholder

        for key, call in list(self.guarded.admitted.items()):
            is_same = named == call.arguments or list(named.values()) == [call.arguments]
            if is_same and self.guarded.admitted.pop(key, None) is not None:
                placeholder.allowed = call.allowed
                return placeholder
        return None

    def _pauses(self, call: Call) -> Generator[float]:
        """Yields the seconds to sleep before each further attempt."""
        deadline = time.monotonic() + self.wait
        if self.wait and call.pending:
            log.warning("%s waits: %s", self.name, call.pending.reason)

        for delay in poll_delays():
            left = deadline - time.monotonic()
            if left <= 0 or not call.pause(resumed=True):
                return
            yield min(left, delay)

    def _admit(self, named: Message) -> contextlib.AbstractContextManager[Call]:
        if placeholder := self._judged_call(named):
            return contextlib.nullcontext(placeholder)

        call, asyncio = Call(self.name, named, self.wrapper), sys.modules.get("asyncio")
        if call.begin() and not (asyncio and asyncio._get_running_loop()):  # sleeping would stop the loop
            for seconds in self._pauses(call):
                time.sleep(seconds)
                call.begin()
        _warn_if_unnamed(call)
        return call.running()

    async def _aadmit(self, named: Message) -> contextlib.AbstractContextManager[Call]:
        import asyncio

        if placeholder := self._judged_call(named):
            return contextlib.nullcontext(placeholder)

        call = Call(self.name, named, self.wrapper)
        if await call.abegin():
            for seconds in self._pauses(call):
                await asyncio.sleep(seconds)
                await call.abegin()
        _warn_if_unnamed(call)
        return call.running()

    def _wrap(self) -> Callable[..., Any]:
        function = self.function

        def plain(*args: Any, **kwargs: Any) -> Any:
            with self._admit(self._named(args, kwargs)) as call, call.as_current():
                call.output = function(*args, **kwargs)
            return call.output

        async def coroutine(*args: Any, **kwargs: Any) -> Any:
            with await self._aadmit(self._named(args, kwargs)) as call, call.as_current():
                call.output = await function(*args, **kwargs)
            return call.output

        def generator(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
            with self._admit(self._named(args, kwargs)) as call, contextlib.closing(function(*args, **kwargs)) as items:
                step, sent, call.output = items.send, None, deque(maxlen=ITEMS_MAX)
                while True:
                    try:
                        with call.as_current():
                            call.output.append(item := step(sent))
                    except StopIteration as end:
                        return end.value
                    try:
                        step, sent = items.send, (yield item)
                    except Exception as thrown:
                        step, sent = items.throw, thrown

        async def async_generator(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
            with await self._aadmit(self._named(args, kwargs)) as call:
                async with contextlib.aclosing(function(*args, **kwargs)) as items:
                    step, sent, call.output = items.asend, None, deque(maxlen=ITEMS_MAX)
                    while True:
                        try:
                            with call.as_current():
                                call.output.append(item := await step(sent))
                        except StopAsyncIteration:
                            return
                        try:
                            step, sent = items.asend, (yield item)
                        except Exception as thrown:
                            step, sent = items.athrow, thrown

        if inspect.isasyncgenfunction(function):
            return async_generator
        if inspect.isgeneratorfunction(function):
            return generator
        return coroutine if inspect.iscoroutinefunction(function) else plain
