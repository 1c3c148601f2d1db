"""The `bizra.session` block that the current code belongs to."""

import dataclasses
import threading
from collections.abc import Callable
from contextvars import ContextVar


class Users:
    """Counts a block and its unfinished pool jobs, and calls `end` after the last of them."""

    def __init__(self, end: Callable[[], None]) -> None:
        self._end = end
        self._count = 1
        self._lock = threading.Lock()

    def add(self) -> None:
        with self._lock:
            self._count += 1

    def remove(self) -> None:
        with self._lock:
            self._count -= 1
            is_last = self._count == 0
        if is_last:
            self._end()


@dataclasses.dataclass(frozen=True)
class Block:
    """What a block gives to its calls. Outside of any block, all fields are empty."""

    session: str = ""
    conversation: str = ""  # a name that the application chose
    step: str = ""
    context: object = None
    # Who may use the approval of a call that has no conversation and no user. With "", any such call of the agent may.
    scope: str = ""
    users: Users | None = None


NO_BLOCK = Block()

entered: ContextVar[Block] = ContextVar("bizra.block")


def current_block() -> Block:
    """Returns the enclosing block, or else what the current thread got from the block that started it."""
    return entered.get(getattr(threading.current_thread(), "_bizra_block", NO_BLOCK))
