"""A stand-in backend with the four routes that the gateway serves.

A prompt lists the commands that the model runs with the tool Bash, one in each turn: `RUN[ls] RUN[pwd]`. After the last one, it
says "All done." `AND[pwd]` adds a call to the turn before it. The model "busy" answers with an error. The models "scripted"
and "spare" send `Backend.script`.
"""

import json
import re
import uuid
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler
from typing import Any, ClassVar

Object = dict[str, Any]
Events = Iterator[Object]
Calls = dict[str, str]  # the arguments by the id
DONE = ["All ", "done."]


def halves(text: str) -> list[str]:
    return [text[: len(text) // 2], text[len(text) // 2 :]]


def chat(model: str, calls: Calls) -> tuple[Object, Events]:
    head = {"id": "chatcmpl-" + uuid.uuid4().hex, "created": 1, "model": model}
    usage, end = {"prompt_tokens": 10, "completion_tokens": 5, "total_tokens": 15}, "tool_calls" if calls else "stop"
    made = [{"id": key, "type": "function", "function": {"name": "Bash", "arguments": text}} for key, text in calls.items()]
    message = {"role": "assistant"} | ({"content": None, "tool_calls": made} if calls else {"content": "".join(DONE)})

    def events() -> Events:
        deltas: list[Object] = [] if calls else [{"content": part} for part in DONE]
        for i, arguments in enumerate(calls.values()):
            deltas += [{"tool_calls": [made[i] | {"index": i, "function": {"name": "Bash", "arguments": ""}}]}]
            deltas += [{"tool_calls": [{"index": i, "function": {"arguments": part}}]} for part in halves(arguments)]
        chunk = head | {"object": "chat.completion.chunk"}
        for delta in [{"role": "assistant"}, *deltas, {}]:
            yield chunk | {"choices": [{"index": 0, "delta": delta, "finish_reason": None if delta else end}]}
        yield chunk | {"choices": [], "usage": usage}

    return head | {
        "object": "chat.completion",
        "choices": [{"index": 0, "message": message, "finish_reason": end}],
        "usage": usage,
    }, events()


def responses(model: str, calls: Calls) -> tuple[Object, Events]:
    part = {"type": "output_text", "text": "".join(DONE), "annotations": []}
    items: list[Object] = [
        {"type": "function_call", "id": "fc_" + key, "call_id": key, "name": "Bash", "arguments": text, "status": "completed"}
        for key, text in calls.items()
    ] or [{"type": "message", "id": "msg_1", "role": "assistant", "status": "completed", "content": [part]}]
    usage = {"input_tokens": 10, "output_tokens": 5, "total_tokens": 15}
    whole = {
        "id": "resp_" + uuid.uuid4().hex,
        "object": "response",
        "created_at": 1,
        "status": "completed",
        "model": model,
        "output": items,
        "usage": usage,
    }

    def events() -> Events:
        yield {"type": "response.created", "response": whole | {"status": "in_progress", "output": [], "usage": None}}
        for i, item in enumerate(items):
            yield from events_of(i, item)
        yield {"type": "response.completed", "response": whole}

    def events_of(i: int, item: Object) -> Events:
        at, arguments = {"output_index": i, "item_id": item["id"]}, item.get("arguments")
        yield {
            "type": "response.output_item.added",
            "output_index": i,
            "item": item | ({"arguments": ""} if arguments else {"content": []}),
        }
        if arguments:
            yield from ({"type": "response.function_call_arguments.delta", "delta": half} | at for half in halves(arguments))
            yield {"type": "response.function_call_arguments.done", "name": "Bash", "arguments": arguments} | at
        else:
            yield {"type": "response.content_part.added", "content_index": 0, "part": part | {"text": ""}} | at
            yield from (
                {"type": "response.output_text.delta", "content_index": 0, "delta": text, "logprobs": []} | at for text in DONE
            )
        yield {"type": "response.output_item.done", "output_index": i, "item": item}

    return whole, (event | {"sequence_number": i} for i, event in enumerate(events()))


def messages(model: str, calls: Calls) -> tuple[Object, Events]:
    blocks: list[Object] = [{"type": "tool_use", "id": key, "name": "Bash", "input": json.loads(calls[key])} for key in calls]
    blocks = blocks or [{"type": "text", "text": "".join(DONE)}]
    end, usage = (
        {"stop_reason": "tool_use" if calls else "end_turn", "stop_sequence": None},
        {"input_tokens": 10, "output_tokens": 5},
    )
    whole = {
        "id": "msg_" + uuid.uuid4().hex,
        "type": "message",
        "role": "assistant",
        "model": model,
        "content": blocks,
        "usage": usage,
    } | end

    def events() -> Events:
        yield {"type": "message_start", "message": whole | {"content": [], "stop_reason": None}}
        for i, block in enumerate(blocks):
            deltas = [{"type": "text_delta", "text": part} for part in DONE]
            if calls:
                deltas = [{"type": "input_json_delta", "partial_json": part} for part in halves(calls[block["id"]])]
            yield {"type": "content_block_start", "index": i, "content_block": block | ({"input": {}} if calls else {"text": ""})}
            yield from ({"type": "content_block_delta", "index": i, "delta": delta} for delta in deltas)
            yield {"type": "content_block_stop", "index": i}
        yield {"type": "message_delta", "delta": end, "usage": {"output_tokens": 5}}
        yield {"type": "message_stop"}

    return whole, events()


def stream_of(events: Iterable[Object]) -> str:
    return "".join((f"event: {e['type']}\n" if "type" in e else "") + f"data: {json.dumps(e)}\n\n" for e in events)


def next_calls(body: str) -> Calls:
    """Returns the first turn of the prompt's plan whose calls have no results yet."""
    results = len(re.findall(r'"tool_call_id"|"tool_use_id"|"function_call_output"', body))
    calls: Calls = {}
    for word, command in re.findall(r"(RUN|AND)\[(.*?)]", body)[results:]:
        if calls and word == "RUN":
            break
        calls["toolu_" + uuid.uuid4().hex] = json.dumps({"command": command})
    return calls


class Backend(BaseHTTPRequestHandler):
    requests: ClassVar[list[str]] = []  # the bodies
    script: ClassVar[Object | list[Object]] = {}  # a response, or its events

    def do_GET(self) -> None:
        self.answer(200 if self.path == "/v1/models" else 404, {"data": [{"id": "stand-in"}, {"id": "busy"}, {"id": "scripted"}]})

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.requests.append(body)
        asked, route = json.loads(body), self.path.partition("?")[0].rpartition("/")[2]
        if asked["model"] == "busy":
            return self.answer(429, {"type": "error", "error": {"type": "rate_limit_error", "message": "Slow down."}})
        if asked["model"] in ("scripted", "spare"):
            return self.answer(200, self.script if isinstance(self.script, dict) else stream_of(self.script))
        if route == "embeddings":
            data = [{"object": "embedding", "index": 0, "embedding": [0.5, -1.0]}]
            return self.answer(
                200, {"object": "list", "model": asked["model"], "data": data, "usage": {"prompt_tokens": 10, "total_tokens": 10}}
            )
        if route == "count_tokens":
            return self.answer(200, {"input_tokens": 10})
        write = {"completions": chat, "responses": responses, "messages": messages}[route]
        whole, events = write(asked["model"], next_calls(body) if asked.get("tools") else {})
        if form := asked.get("response_format"):  # it takes the last of the choices
            choices = form["json_schema"]["schema"]["properties"]
            whole["choices"][0]["message"]["content"] = json.dumps({name: of["enum"][-1] for name, of in choices.items()})
        if not asked.get("stream"):
            return self.answer(200, whole)
        if not asked.get("stream_options", {}).get("include_usage"):
            events = (event for event in events if event.get("choices") != [])
        self.answer(200, stream_of(events) + ("data: [DONE]\n\n" if write is chat else ""))

    def answer(self, status: int, body: Object | str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/event-stream" if isinstance(body, str) else "application/json")
        if status == 429:
            self.send_header("Retry-After", "7")
        self.end_headers()
        self.wfile.write((body if isinstance(body, str) else json.dumps(body)).encode())

    def log_message(self, *_: object) -> None:
        pass
