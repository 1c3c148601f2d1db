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
    paused: dict[str | None, Call] = field(default_factory=dict)  # by the model's call ID
    withdrawals: list[asyncio.Task[object]] = field(default_factory=list)

    async def withdraw(self, rejected: Collection[str], approved: Collection[str] = ()) -> None:
        # Equal calls share one request, which an approved one still needs.
        needed = {self._request_of(call_id) for call_id in approved} - {None}
        for call_id in rejected:
            if call_id in self.paused and self._request_of(call_id) not in needed:
                self.withdrawals.append(asyncio.create_task(self.paused.pop(call_id).awithdraw()))
        await self.await_withdrawals()

    async def await_withdrawals(self) -> None:
        """Lets them finish even if the caller is canceled, as it is when a realtime session closes."""
        if self.withdrawals:
            await asyncio.wait(self.withdrawals)

    def _request_of(self, call_id: str) -> str | None:
        call = self.paused.get(call_id)
        return call.pending.approval if call and call.pending else None


_current: ContextVar[_Run] = ContextVar("bizra.run")


def _find_run(ctx: RunContext[Any]) -> _Run | None:
    run = _current.get(None)
    return run if run and run.id == ctx.run_id else None  # an agent without `Govern` may run inside a tool


@contextlib.asynccontextmanager
async def tracking_pauses(ctx: RunContext[Any]) -> AsyncIterator[None]:
    """Makes `note_pause` remember the calls of a run."""
    run = _Run(ctx.run_id)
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
        ctx = manager.ctx
        if not ctx or not (run := _find_run(ctx)):
            return await resolve(manager, requests, **keywords)

        try:
            results = await resolve(manager, requests, **keywords)
        except asyncio.CancelledError:
            if ctx.realtime_session:  # the handler may have been about to reject the call, and nothing can resume it
                await run.withdraw([call.tool_call_id for call in requests.approvals])
            raise

        decisions = results.to_tool_call_results() if results else {}
        rejected = {call_id for call_id, decision in decisions.items() if isinstance(decision, ToolDenied)}
        await run.withdraw(rejected, approved=decisions.keys() - rejected)
        return results

    ToolManager.resolve_deferred_tool_calls = resolve_and_withdraw  # type: ignore[method-assign, assignment]
