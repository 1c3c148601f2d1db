"""Tells a tool that was stopped, or lost its connection, from one whose work has failed."""

import re

# Libraries have their own classes for these, which often derive from no built-in one.
_CLASS_NAME = re.compile(r"Timeout|Connection|Transport|ChunkedEncoding|ProtocolError|IncompleteRead")


def is_interruption(error: BaseException) -> bool:
    """Reports whether an error or any of its causes leaves open what became of the tool's work."""
    seen: set[int] = set()
    waiting: list[BaseException | None] = [error]
    while waiting:
        cause = waiting.pop()
        if cause is None or id(cause) in seen:
            continue
        seen.add(id(cause))

        is_killed = isinstance(code := getattr(cause, "returncode", None), int) and code < 0
        if is_killed or not isinstance(cause, Exception) or any(_CLASS_NAME.search(c.__name__) for c in type(cause).__mro__):
            return True
        waiting += [cause.__cause__, cause.__context__, *(cause.exceptions if isinstance(cause, ExceptionGroup) else ())]
    return False
