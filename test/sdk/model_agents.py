"""An agent of each framework with its default settings, without an adapter. The environment leads it to the gateway.

Each function returns the agent's last words, and adds the commands that its tool Bash got to `ran`.
"""

import asyncio
import json
import subprocess
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import agents
import openai
import pydantic_ai
from langchain.agents import create_agent
from langchain_anthropic import ChatAnthropic
from langchain_openai import ChatOpenAI

Run = Callable[[str, bool, str, list[str]], Coroutine[Any, Any, str]]
MODEL = "stand-in"

agents.set_tracing_disabled(True)


def new_tool(ran: list[str]) -> Callable[[str], str]:
    def Bash(command: str) -> str:
        """Runs a command."""
        ran.append(command)
        return "ok"

    return Bash


async def openai_agents(api: str, stream: bool, prompt: str, ran: list[str]) -> str:
    model = {"chat": agents.OpenAIChatCompletionsModel, "responses": agents.OpenAIResponsesModel}[api]
    async with openai.AsyncOpenAI() as client:
        agent = agents.Agent("shop", model=model(MODEL, client), tools=[agents.function_tool(new_tool(ran))])
        if not stream:
            return (await agents.Runner.run(agent, prompt)).final_output

        result = agents.Runner.run_streamed(agent, prompt)
        async for _ in result.stream_events():
            pass
        return result.final_output


async def pydantic(api: str, stream: bool, prompt: str, ran: list[str]) -> str:
    provider = {"chat": "openai-chat", "responses": "openai-responses", "messages": "anthropic"}[api]
    async with pydantic_ai.Agent(f"{provider}:{MODEL}", tools=[new_tool(ran)]) as agent:
        if not stream:
            return (await agent.run(prompt)).output
        async with agent.run_stream(prompt) as result:
            return await result.get_output()


async def langchain(api: str, stream: bool, prompt: str, ran: list[str]) -> str:
    if api == "messages":
        model = ChatAnthropic(model=MODEL, streaming=stream)
    else:
        model = ChatOpenAI(model=MODEL, streaming=stream, use_responses_api=api == "responses")
    return create_agent(model, [new_tool(ran)]).invoke({"messages": prompt})["messages"][-1].text


async def vercel(api: str, stream: bool, prompt: str, ran: list[str]) -> str:
    command = ["node", Path(__file__).with_suffix(".mjs"), json.dumps({"api": api, "stream": stream, "prompt": prompt})]
    result = json.loads(await asyncio.to_thread(subprocess.check_output, command))
    ran += result["ran"]
    return result["text"]


ALL = [(openai_agents, "chat"), (openai_agents, "responses")]
ALL += [(run, api) for run in (pydantic, langchain, vercel) for api in ("chat", "responses", "messages")]
