"""Check and record an agent's tool calls.

Use `tool` to guard a single function, or the `langchain`, `pydantic_ai`, `openai_agents` and `claude_agent_sdk` modules to
guard all tools in a framework. Rules are evaluated by a `bizra guard` subprocess, and any failure blocks the call.
"""

from ._call import ApprovalRequired, Declaration, Denied, NotGuardedWarning, RunningCall, current_call, prompt, session
from ._guard import configure
from ._tool import tool

__all__ = [
    "ApprovalRequired",
    "Declaration",
    "Denied",
    "NotGuardedWarning",
    "RunningCall",
    "configure",
    "current_call",
    "prompt",
    "session",
    "tool",
]
