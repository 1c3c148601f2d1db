"""Withdraws the calls that a `HandleDeferredToolCalls` handler of Pydantic AI rejects.

The framework tells no other capability of a handler's decision, so it is patched.
"""

import asyncio
import functools
from contextlib import AbstractContextManager
from contextvars import ContextVar
from typing import Any

from pydantic_ai import DeferredToolRequests, DeferredToolResults, RunContext, ToolDenied
from pydantic_ai.tool_manager import ToolManager

from ._call import Call

# By run ID and call ID. An agent without `Govern` that runs inside a tool sees the outer run's calls.
_paused: ContextVar[dict[tuple[str | None, str | None], Call]] = ContextVar("bizra.paused")


def tracking_pauses() -> AbstractContextManager[object]:
    """Returns the block in which a run can call `note_pause`."""
    return _paused.set({})


def note_pause(ctx: RunContext[Any], call_id: str | None, call: Call) -> None:
    _paused.get()[ctx.run_id, call_id] = call


def watch_handlers() -> None:
    resolve = ToolManager.resolve_deferred_tool_calls

    @functools.wraps(resolve)
    async def resolve_and_withdraw(
        manager: ToolManager[Any], requests: DeferredToolRequests, **keywords: Any
    ) -> DeferredToolResults | None:
        try:
            results = await resolve(manager, requests, **keywords)
        except asyncio.CancelledError:
            # A handler that closes the session to reject a call never gets to return its decision.
            if manager.ctx and manager.ctx.realtime_session and manager.ctx.realtime_session.closed:
                await _withdraw(manager, [call.tool_call_id for call in requests.approvals])
            raise

        decisions = results.to_tool_call_results() if results else {}
        await _withdraw(manager, [call_id for call_id, decision in decisions.items() if isinstance(decision, ToolDenied)])
        return results

    ToolManager.resolve_deferred_tool_calls = resolve_and_withdraw  # type: ignore[method-assign, assignment]


async def _withdraw(manager: ToolManager[Any], call_ids: list[str]) -> None:
    run_id = manager.ctx.run_id if manager.ctx else None
    for call_id in call_ids:
        if call := _paused.get({}).pop((run_id, call_id), None):
            await call.awithdraw()
