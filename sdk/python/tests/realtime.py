"""A realtime model of Pydantic AI that calls one tool."""

import asyncio
import contextlib
import json

import pytest
from pydantic_ai.realtime import RealtimeModel
from pydantic_ai.realtime.codec import RealtimeConnection, ResponseDone, ToolCall, ToolResult
from pydantic_ai.realtime.lifecycle import InferredLifecycle

REALTIME = pytest.mark.filterwarnings("ignore:Capability `Govern` implements `before_model_request`")


class CallingConnection(RealtimeConnection):
    def __init__(self, calls):
        self.calls, self.lifecycle = calls, InferredLifecycle()
        self.result, self.answered = None, asyncio.Event()

    async def send(self, content):
        with self.lifecycle.sending(content):
            if isinstance(content, ToolResult):
                self.result = content.output
                self.answered.set()
        return self.lifecycle.take_pending()

    def frames(self):
        return self.lifecycle.frames(self.events())

    async def events(self):
        for call in self.calls:
            self.answered.clear()
            yield call
            await self.answered.wait()
        yield ResponseDone()


class CallingModel(RealtimeModel):
    model_name = system = "calling"

    def __init__(self, connection):
        super().__init__()
        self.connection = connection

    def connect(self, **_):
        return contextlib.nullcontext(self.connection)


def call_in_realtime(agent, tool, arguments, times=1, **options):
    """Calls a tool in a new realtime session, and returns what the model is told last, or None."""

    async def talk():
        calls = [ToolCall(f"call-{number}", tool_name=tool, args=json.dumps(arguments)) for number in range(times)]
        connection = CallingConnection(calls)
        async with agent.realtime(CallingModel(connection), **options).session() as session:
            async for _ in session:
                pass
        return connection.result

    return asyncio.run(talk())
