"""Tells the conversation IDs that Pydantic AI has made up from those that an application has chosen.

Both can be UUIDs, and a repeated run keeps only a chosen one. `Conversation()`, a fork and a realtime session get their ID
without asking a capability, so the framework's generator is replaced. The mark is in the ID, which any process can then read.
"""

import uuid

from pydantic_ai import _agent_graph, conversation, conversation_store

_MARK = "0000b12a"
_TIMESTAMP_LENGTH = len("tttttttt-tttt-7")


def _marked_uuid7() -> uuid.UUID:
    # The mark replaces the random tail, so the counter before it must be random, or one ID would give the next away.
    timestamp, random = str(uuid.uuid7()), str(uuid.uuid4())
    return uuid.UUID(timestamp[:_TIMESTAMP_LENGTH] + random[_TIMESTAMP_LENGTH : -len(_MARK)] + _MARK)


def mark_generated_ids() -> None:
    for module in (_agent_graph, conversation, conversation_store):
        if "uuid7" not in vars(module):
            raise ImportError("bizra cannot detect repeated payments with this version of Pydantic AI. Upgrade bizra.")
        vars(module)["uuid7"] = _marked_uuid7


def is_generated(conversation_id: str) -> bool:
    return conversation_id.endswith(_MARK)
