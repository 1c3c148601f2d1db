"""Withdraws the calls that a `HandleDeferredToolCalls` handler of Pydantic AI rejects.

The framework tells no other capability of a handler's decision, so it is patched.
"""

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Collection
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from pydantic_ai import DeferredToolRequests, DeferredToolResults, RunContext, ToolDenied
from pydantic_ai.tool_manager import ToolManager

from ._call import Call


@dataclass
class _Run:
    id: str | None
    is_realtime: bool  # also inside a tool of a realtime session
    paused: dict[str | None, Call] = field(default_factory=dict)  # by the model's call ID
    withdrawals: set[asyncio.Task[object]] = field(default_factory=set)

    async def settle(self, rejected: Collection[str], approved: Collection[str] = ()) -> None:
        kept = self._take(approved)
        for call in self._take(rejected):
            # Equal calls share one approval, which an approved call still needs.
            if not any(call.tool == other.tool and call.has_arguments_of(other) for other in kept):
                withdrawal = asyncio.create_task(call.awithdraw())
                self.withdrawals.add(withdrawal)
                withdrawal.add_done_callback(self.withdrawals.discard)
        await self.await_withdrawals()

    async def await_withdrawals(self) -> None:
        """Lets them finish even if the caller is canceled, as it is when a realtime session closes."""
        if self.withdrawals:
            await asyncio.wait(self.withdrawals)

    def _take(self, call_ids: Collection[str]) -> list[Call]:
        return [self.paused.pop(call_id) for call_id in call_ids if call_id in self.paused]


_current: ContextVar[_Run] = ContextVar("bizra.run")


def _find_run(ctx: RunContext[Any]) -> _Run | None:
    run = _current.get(None)
    return run if run and run.id == ctx.run_id else None  # an agent without `Govern` may run inside a tool


@contextlib.asynccontextmanager
async def tracking_pauses(ctx: RunContext[Any]) -> AsyncIterator[None]:
    """Makes `note_pause` remember the calls of a run."""
    outer = _current.get(None)
    run = _Run(ctx.run_id, is_realtime=ctx.realtime or bool(outer and outer.is_realtime))
    with _current.set(run):
        try:
            yield
        finally:
            await run.await_withdrawals()


def note_pause(ctx: RunContext[Any], call_id: str | None, call: Call) -> None:
    if run := _find_run(ctx):
        run.paused[call_id] = call


def watch_handlers() -> None:
    resolve = ToolManager.resolve_deferred_tool_calls

    @functools.wraps(resolve)
    async def resolve_and_withdraw(
        manager: ToolManager[Any], requests: DeferredToolRequests, **keywords: Any
    ) -> DeferredToolResults | None:
        run = manager.ctx and _find_run(manager.ctx)
        if not run:
            return await resolve(manager, requests, **keywords)

        try:
            results = await resolve(manager, requests, **keywords)
        except BaseException:
            if run.is_realtime:  # the handler may have been about to reject the call, and nothing can resume it
                await run.settle([call.tool_call_id for call in requests.approvals])
            raise

        decisions = results.to_tool_call_results() if results else {}
        rejected = {call_id for call_id, decision in decisions.items() if isinstance(decision, ToolDenied)}
        await run.settle(rejected, approved=decisions.keys() - rejected)
        return results

    ToolManager.resolve_deferred_tool_calls = resolve_and_withdraw  # type: ignore[method-assign, assignment]
