"""Check and record the tool calls of an agent.

`tool` governs one function. The modules `langchain`, `pydantic_ai`, `openai_agents` and `claude_agent_sdk` govern all
tools of a framework. The package contains no rules: it asks the program `bizra guard`, and every fault blocks the call.
"""

from ._call import ApprovalRequired, Declaration, Denied, NotGuardedWarning, prompt, session
from ._guard import configure
from ._tool import tool

__all__ = ["ApprovalRequired", "Declaration", "Denied", "NotGuardedWarning", "configure", "prompt", "session", "tool"]
