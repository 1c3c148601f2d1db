"""A stand-in for Anthropic's Messages API. It makes the given tool calls at once, and then says "done"."""

import contextlib
import http.server
import json
import threading
import uuid


def events(calls):
    usage = {"input_tokens": 1, "output_tokens": 1}
    yield "message_start", {"message": {"id": uuid.uuid4().hex, "role": "assistant", "model": "m", "content": [], "usage": usage}}
    blocks = [
        (
            {"type": "tool_use", "id": "toolu_" + uuid.uuid4().hex, "name": name, "input": {}},
            {"type": "input_json_delta", "partial_json": json.dumps(arguments)},
        )
        for name, arguments in calls
    ]
    for index, (block, delta) in enumerate(blocks or [({"type": "text", "text": ""}, {"type": "text_delta", "text": "done"})]):
        yield "content_block_start", {"index": index, "content_block": block}
        yield "content_block_delta", {"index": index, "delta": delta}
        yield "content_block_stop", {"index": index}
    yield "message_delta", {"delta": {"stop_reason": "tool_use" if calls else "end_turn"}, "usage": usage}
    yield "message_stop", {}


@contextlib.contextmanager
def anthropic(calls, subagent=()):
    """Yields the variables that make the CLI use it. A subagent whose prompt is "do your part" makes the calls in `subagent`.

    `calls` may also be a function that returns the calls of each turn.
    """

    class Model(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            first = asked.get("tools") and '"tool_result"' not in json.dumps(asked["messages"])
            script = subagent if "do your part" in json.dumps(asked["messages"][0]) else calls
            if callable(script):
                first, script = True, script() if asked.get("tools") else []
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.end_headers()
            for name, members in events(script if first else []):
                self.wfile.write(f"event: {name}\ndata: {json.dumps({'type': name, **members})}\n\n".encode())

        def log_message(self, *args):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Model) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield {
                "ANTHROPIC_BASE_URL": f"http://127.0.0.1:{server.server_port}",
                "ANTHROPIC_API_KEY": "stand-in",
                "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            }
        finally:
            server.shutdown()
