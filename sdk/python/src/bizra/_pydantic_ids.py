"""Tells the conversation IDs that Pydantic AI has made up from those that an application has chosen.

Both can be UUIDs, and a repeated run keeps only a chosen one. `Conversation()`, a fork and a realtime session get their ID
without asking a capability, so the framework is patched. The mark is in the ID, where any process can read it.
"""

import functools
import uuid
from collections.abc import Callable
from typing import Any

from pydantic_ai import _agent_graph, conversation
from pydantic_ai.conversation_store import ConversationStore

_MARK = "0000b12a"
_TIMESTAMP_LENGTH = len("tttttttt-tttt-7")


def is_generated(conversation_id: str) -> bool:
    return conversation_id.endswith(_MARK)


def mark_generated_ids() -> None:
    """Leaves the framework's other IDs alone, such as those of runs and stored messages."""
    _default_to_marked_id(_agent_graph, "resolve_conversation_id", "default")
    _default_to_marked_id(ConversationStore, "fork", "new_conversation_id")
    vars(conversation)["uuid7"] = _marked_id

    if not is_generated(conversation.Conversation().conversation_id):
        raise ImportError("bizra cannot detect repeated payments with this version of Pydantic AI. Upgrade bizra.")


def _marked_id() -> str:
    # The mark replaces the random tail, so the counter before it must be random, or one ID would give the next away.
    timestamp, random = str(uuid.uuid7()), str(uuid.uuid4())
    return timestamp[:_TIMESTAMP_LENGTH] + random[_TIMESTAMP_LENGTH : -len(_MARK)] + _MARK


def _default_to_marked_id(owner: object, name: str, keyword: str) -> None:
    function: Callable[..., Any] = getattr(owner, name)

    @functools.wraps(function)
    def with_default(*arguments: Any, **keywords: Any) -> Any:
        if keywords.get(keyword) is None:
            keywords[keyword] = _marked_id()
        return function(*arguments, **keywords)

    setattr(owner, name, with_default)
