"""Runs a scenario in each real framework, as an application would. test_scenarios.py has the other side, `Shop`."""

import asyncio
import contextlib
import copy
import json
import os

import agents
import claude_agent_sdk as claude
import pydantic_ai
import stand_in
from agents.testing import ScriptedModel, assistant_message, function_call
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langchain_core.tools import StructuredTool, ToolException
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import tools_condition
from langgraph.types import Command, interrupt
from pydantic import TypeAdapter
from pydantic_ai.models.function import FunctionModel

import bizra
import bizra.claude_agent_sdk
import bizra.langchain
import bizra.openai_agents
import bizra.pydantic_ai

agents.set_tracing_disabled(True)


def function(shop):
    def attempt(amount):
        try:
            with shop.block(shop.conversation) if shop.conversation else contextlib.nullcontext():
                shop.function(LookupError)(**shop.arguments(TypeAdapter(shop.number).validate_python(amount)))
        except bizra.ApprovalRequired as pending:
            return pending.approval
        except (bizra.Denied, LookupError) as error:
            shop.told.append(str(error))

    with contextlib.nullcontext() if shop.conversation else bizra.session(context=shop.context):
        while amounts := shop.turn():
            for amount in amounts:
                while approval := attempt(amount):
                    if shop.pause(amount, approval).replay:
                        attempt(amount)


class ChatModel(GenericFakeChatModel):
    def bind_tools(self, *args, **more):
        return self


def langchain(shop, graph=False, asynchronous=False):
    def ask_once():
        assert interrupt({"tool_call": {"args": {"amount": 900}}}) == "the tool's own answer"

    def turn():
        calls = [{"name": shop.tool, "args": shop.arguments(amount), "id": shop.new_id()} for amount in shop.turn()]
        return AIMessage("", tool_calls=calls)

    def new_agent(saver):
        tools = [StructuredTool.from_function(shop.function(ToolException, ask_once), handle_tool_error=True)]
        if graph:
            builder = StateGraph(MessagesState).add_node(bizra.langchain.ToolNode(tools))
            builder.add_node("model", lambda state: {"messages": [turn()]}).add_conditional_edges("model", tools_condition)
            return builder.add_edge(START, "model").add_edge("tools", "model").compile(saver)
        own = [HumanInTheLoopMiddleware({shop.tool: True})] if shop.kind == "asks" else []
        model = ChatModel(messages=iter(turn, None))
        return create_agent(model, tools, middleware=[*own, bizra.langchain.Govern()], checkpointer=saver)

    def invoke(saver, value):
        agent, config = new_agent(saver), {"configurable": {"thread_id": shop.conversation} if saver else {}}
        with shop.block() if saver else bizra.session(context=shop.context):
            state = asyncio.run(agent.ainvoke(value, config)) if asynchronous else agent.invoke(value, config)
        shop.told += [message.content for message in state["messages"] if message.type == "tool"]
        return state

    def answer_to(pause, last_message):
        if "action_requests" not in pause.value:
            step = shop.pause(pause.value["tool_call"]["args"]["amount"], pause.value.get("approval"))
            return step, step.yes if "approval" in pause.value else "the tool's own answer"

        [call] = last_message.tool_calls
        filed = last_message.response_metadata.get("bizra", {}).get(call["id"], {})
        step = shop.pause(call["args"]["amount"], filed.get("approval"))
        edit = {"type": "edit", "edited_action": {"name": shop.tool, "args": step.edited}}
        return step, {"decisions": [edit if step.edited else {"type": "approve" if step.yes else "reject"}]}

    def follow(saver, value):
        state = invoke(saver, value)
        for pause in state.get("__interrupt__", []):
            step, answer = answer_to(pause, state["messages"][-1])
            resume = Command(resume=answer if asynchronous else {pause.id: answer})  # both forms are in use
            if step.replay:
                follow(copy.deepcopy(saver), resume)
            follow(saver, resume)

    follow(InMemorySaver() if shop.conversation else None, {"messages": "go"})


def pydantic(shop):
    def ask_once():
        if not shop.asked:
            shop.asked = True
            raise pydantic_ai.ApprovalRequired

    def turn(*_):
        calls = [pydantic_ai.ToolCallPart(shop.tool, shop.arguments(amount), shop.new_id()) for amount in shop.turn()]
        return pydantic_ai.ModelResponse(calls or [pydantic_ai.TextPart("done")])

    def follow(prompt, saved=b"[]", **more):
        pay = shop.function(pydantic_ai.ModelRetry, ask_once)
        tool = pydantic_ai.Tool(pay, requires_approval=shop.kind == "asks", max_retries=2)
        outputs = [str, pydantic_ai.DeferredToolRequests]
        agent = pydantic_ai.Agent(
            FunctionModel(turn), tools=[tool], capabilities=[bizra.pydantic_ai.Govern()], output_type=outputs
        )
        history = pydantic_ai.ModelMessagesTypeAdapter.validate_json(saved)
        with shop.block():
            result = asyncio.run(agent.run(prompt, message_history=history, **more))
        shop.told.append(result.all_messages_json().decode())

        for call in getattr(result.output, "approvals", []):
            approval = result.output.metadata.get(call.tool_call_id, {}).get("approval")
            step = shop.pause((more.get("metadata") or call.args)["amount"], approval)
            answer = pydantic_ai.ToolApproved(override_args=step.edited) if step.edited else step.yes
            for _ in range(1 + step.replay):
                answers = pydantic_ai.DeferredToolResults(approvals={call.tool_call_id: answer})
                follow(None, result.all_messages_json(), deferred_tool_results=answers, metadata=step.edited)

    follow("go", conversation_id=shop.conversation)


def openai_agents(shop, streamed=False):
    def turn(_):
        calls = [function_call(shop.tool, shop.arguments(amount), call_id=shop.new_id()) for amount in shop.turn()]
        return calls or [assistant_message("done")]

    def new_agent():
        tool = agents.function_tool(shop.function(LookupError), needs_approval=shop.kind == "asks")
        model = ScriptedModel([agents.testing.ModelStep.respond(turn)] * 3)
        return bizra.openai_agents.govern(agents.Agent("shop", model=model, tools=[tool]))

    async def run(agent, value):
        if not streamed:
            return await agents.Runner.run(agent, value)
        result = agents.Runner.run_streamed(agent, value)
        async for _ in result.stream_events():
            pass
        return result

    async def follow(agent, value):
        with shop.block(shop.conversation):
            result = await run(agent, value)
        shop.told += [str(item.output) for item in result.new_items if item.type == "tool_call_output_item"]

        for pause in result.interruptions:
            step = shop.pause(json.loads(pause.arguments)["amount"], bizra.openai_agents.approval(pause))
            for _ in range(1 + step.replay):
                state = result.to_state()
                if step.restart or step.replay:
                    agent = new_agent()
                    state = await agents.RunState.from_string(agent, state.to_string())
                [item] = state.get_interruptions()
                state.approve(item, always_approve=step.always) if step.yes else state.reject(item)
                await follow(agent, state)

    asyncio.run(follow(new_agent(), "go"))


def claude_agent_sdk(shop):
    name, pay, left = f"mcp__shop__{shop.tool}", shop.function(LookupError).__wrapped__, asyncio.Event()

    async def handler(arguments):
        return {"content": [{"type": "text", "text": pay(**arguments)}]}

    if shop.proofs is not None:  # only a decorated handler can get its call
        handler = bizra.tool(name=shop.tool)(handler)

    async def ask(tool, arguments, context):
        approval = context.title.split()[-1] if (context.title or "").startswith("bizra approve") else None
        try:
            step = shop.pause(arguments["amount"], approval)
        except BaseException as error:  # the SDK would swallow it
            left.error = error
            left.set()
            await asyncio.Event().wait()
        return claude.PermissionResultAllow(updated_input=step.edited) if step.yes else claude.PermissionResultDeny(message="No.")

    async def converse(client):
        await client.query("go")
        shop.told += [str(message) async for message in client.receive_response()]
        left.set()

    async def run(env):
        tool = claude.tool(shop.tool, "Pays.", {"order": str, "amount": float})(handler)
        server = claude.create_sdk_mcp_server("shop", tools=[tool])
        allowed = [] if shop.kind == "asks" else [name]
        options = claude.ClaudeAgentOptions(
            env=env, mcp_servers={"shop": server}, can_use_tool=ask, allowed_tools=allowed, setting_sources=[], tools=[]
        )
        options.permission_mode = "default"

        # The CLI's session is the conversation.
        if shop.conversation and claude.get_session_info(shop.conversation, directory=os.getcwd()):
            options.resume = shop.conversation
        else:
            options.session_id = shop.conversation

        declarations = {name: shop.declared}
        async with claude.ClaudeSDKClient(bizra.claude_agent_sdk.govern(options, declarations)) as client:
            conversation = asyncio.ensure_future(converse(client))
            await left.wait()
            if not conversation.done():
                await client.interrupt()
            await conversation
        if hasattr(left, "error"):
            raise left.error

    with stand_in.anthropic(lambda: [(name, shop.arguments(amount)) for amount in shop.turn()]) as env, shop.block():
        asyncio.run(run(env))
