"""Passes a block on to the pool jobs and threads that it starts.

Python's `thread_inherit_context` is no substitute. Only the command line or the environment can set it, and it copies
the context when a thread starts, so a pool's worker would run every job in the block of its first one.
"""

import concurrent.futures
import functools
import threading
from collections.abc import Callable
from typing import Any

from ._block import NO_BLOCK, Block, current_block, entered


@functools.cache
def wrap_threads() -> None:
    """Wraps `ThreadPoolExecutor.submit` and `Thread.start`, once. It keeps any wrappers of other libraries."""
    pool: Any = concurrent.futures.ThreadPoolExecutor
    thread: Any = threading.Thread
    pool.submit = _wrap_submit(pool.submit)
    thread.start = _wrap_start(thread.start)


def _wrap_submit(submit: Callable[..., Any]) -> Callable[..., Any]:
    """A job belongs to the block that submits it."""

    @functools.wraps(submit)
    def wrapper(pool: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        block = current_block()
        # A job for another interpreter is pickled, and that interpreter would have to import this package.
        is_isolated = isinstance(pool, getattr(concurrent.futures, "InterpreterPoolExecutor", ()))
        if block is not NO_BLOCK and not is_isolated:
            function = functools.partial(_run_in, block, function)

        # A worker that starts now will also serve others, so it belongs to no block.
        job = _run_in(NO_BLOCK, submit, pool, function, *args, **kwargs)

        # The guard ignores the results of a session that has ended.
        if users := block.users:
            users.add()
            job.add_done_callback(lambda _: users.remove())
        return job

    return wrapper


def _wrap_start(start: Callable[[threading.Thread], None]) -> Callable[[threading.Thread], None]:
    """A thread may outlive its block and serve others, so it gets only a scope, and no idempotency key."""

    @functools.wraps(start)
    def wrapper(thread: threading.Thread) -> None:
        block = current_block()
        if block.session:
            block = Block(scope=f"thread {block.conversation or block.session}")
        vars(thread).setdefault("_bizra_block", block)  # a second start fails, and must not change it
        start(thread)

    return wrapper


def _run_in(block: Block, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    with entered.set(block):
        return function(*args, **kwargs)
