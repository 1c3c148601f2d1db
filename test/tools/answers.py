#!/usr/bin/env python3
"""Replays recorded answers of model providers through the gateway, and lists those that it breaks or miscounts.

usage: answers.py BIZRA FOLDER...

Each FOLDER is a clone of pydantic/pydantic-ai or vercel/ai, or a part of one. It needs PyYAML. The guard only observes,
so every answer must arrive as it was sent. The expected counts are computed here, without any code of bizra.
"""

import collections
import contextlib
import dataclasses
import gzip
import http.client
import http.server
import json
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.parse

import yaml

ROUTE = re.compile(r"/(chat/completions|responses|responses/compact|messages|embeddings)$")
PRICES = {"input": 4, "cached": 1, "output": 20}
COUNTERS = [
    f"{kind}_tokens" for kind in ("prompt", "completion", "input", "output", "cache_creation_input", "cache_read_input")
]


@dataclasses.dataclass
class Recording:
    name: str
    route: str
    request: dict
    answer: str

    @property
    def streamed(self):
        return not self.answer.lstrip().startswith("{")


def body_of(message):
    if "parsed_body" in message:
        return json.dumps(message["parsed_body"], default=str, ensure_ascii=False)
    body = message.get("body") or message.get("content") or ""
    if isinstance(body, dict):
        body = body.get("string") or ""
    if isinstance(body, bytes):
        body = (gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body).decode(errors="replace")
    return body


def read_cassette(path):
    """Yields the successful exchanges in a file of VCR.py."""
    cassette = yaml.load(path.read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    for number, exchange in enumerate(cassette.get("interactions", [])):
        request, response = exchange.get("request", {}), exchange.get("response", {})
        route = ROUTE.search(urllib.parse.urlsplit(request.get("uri", "")).path)
        if route and request["method"] == "POST" and response["status"]["code"] == 200:
            yield Recording(f"{path}#{number}", route[1], json.loads(body_of(request) or "{}"), body_of(response))


def route_of(document):
    """Returns the API of an answer or its first event, or None if the gateway does not speak it."""
    if not isinstance(document, dict) or document.get("object") == "text_completion":
        return None
    if "choices" in document:
        return "chat/completions"
    if document.get("type") in ("message", "message_start"):
        return "messages"
    if document.get("object") == "response" or document.get("type") == "response.created":
        return "responses"
    return None


def read_fixture(path):
    """Yields the answers in a fixture of the AI SDK. A file of chunks has an event on each line, and no request."""
    text = path.read_text()
    if path.suffix != ".txt":
        if route := route_of(next(iter(documents_of(text)), None)):
            yield Recording(str(path), route, {}, text)
        return

    streams = []
    ended = True
    for line in filter(str.strip, text.split("\n")):
        event = json.loads(line)
        if ended:
            streams.append((route_of(event), []))
        ended = event.get("type") in ("message_stop", "response.completed")
        name = f"event: {event['type']}\n" if "type" in event and "choices" not in event else ""
        streams[-1][1].append(f"{name}data: {line}\n\n")
    for number, (route, events) in enumerate(streams):
        end = "data: [DONE]\n\n" if route == "chat/completions" else ""
        if route:
            yield Recording(f"{path}#{number}", route, {}, "".join(events) + end)


def recordings_in(folders):
    for path in sorted(path for folder in folders for path in pathlib.Path(folder).rglob("*.*")):
        try:
            if "cassettes" in path.parts and path.suffix == ".yaml":
                yield from read_cassette(path)
            elif "__fixtures__" in path.parts and path.name.endswith((".json", ".chunks.txt", ".sse")):
                yield from read_fixture(path)
        except (ValueError, yaml.YAMLError) as error:
            print(f"skipped: {path}: {type(error).__name__}")


def documents_of(answer):
    """Returns the JSON that a client finds in an answer."""
    if answer.lstrip().startswith(("{", "[")):
        return [json.loads(answer)]
    lines = (line.removeprefix("data:").strip() for line in answer.split("\n") if line.startswith("data:"))
    return [json.loads(line) for line in lines if line not in ("", "[DONE]")]


def tokens_in(part):
    """Returns the largest count of tokens anywhere in a part of an answer. The elements of a list add up."""
    if isinstance(part, list):
        return sum(map(tokens_in, part))
    if not isinstance(part, dict):
        return 0

    own = sum(part[name] for name in COUNTERS if isinstance(part.get(name), int))
    total = (part.get("total_tokens") or 0) if own else 0
    return max(own, total, *map(tokens_in, part.values()), 0)


def surcharged(answer):
    """Reports whether an answer shows something that costs more than the three plain prices."""
    return re.search(r'"(cache_creation_input_tokens|cache_write_tokens|web_search_requests)": ?[1-9]', answer)


def is_error(document):
    return document.get("error") or document.get("type") in ("error", "response.failed")


def renumbered(documents):
    """Numbers the streamed calls of Chat Completions from 0, as the gateway may do."""
    numbers = {}
    for choice in (choice for document in documents for choice in document.get("choices") or []):
        for call in (choice.get("delta") or {}).get("tool_calls") or []:
            call["index"] = numbers.setdefault(call.get("index"), len(numbers))
    return documents


def verdict_of(recording, status, received):
    """Returns what became of an answer, and details. It returns None if the answer arrived."""
    sent = documents_of(recording.answer)
    if any(map(is_error, sent)):
        return "the provider's own error", ""
    messages = {event["message"]["id"] for event in sent if event.get("type") == "message_start"}
    if not sent or len(messages) > 1:
        return "not an answer, or two spliced together", ""
    if status != 200 or renumbered(documents_of(received)) != renumbered(sent):
        return "BROKEN", f"status {status}, ends with {received[-230:]!r}"
    return None


def verdict_of_counts(recording, record):
    documents = documents_of(recording.answer)
    newest = {}  # a stream of Messages may report its input only at the start
    for document in documents:
        newest |= document.get("message", document).get("usage") or {}

    billed = max(map(tokens_in, [newest, *documents]))
    counted = sum(record[f"{kind}_tokens"] for kind in PRICES)
    plain_cost = sum(record[f"{kind}_tokens"] * price for kind, price in PRICES.items())
    details = f"{counted} tokens, and the answer reports {billed}"

    if record.get("estimated"):
        return ("marked as an estimate" if counted >= billed else "too low, but marked as an estimate"), details
    if counted != billed:
        return ("TOO LOW" if counted < billed else "TOO HIGH"), details
    if surcharged(recording.answer) and record["cost"] <= plain_cost:
        return "TOO CHEAP", "a search or a write to the cache costs nothing extra"
    return "exact", ""


class Backend(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream" if self.server.recording.streamed else "application/json")
        self.end_headers()
        with contextlib.suppress(ConnectionError):  # the gateway hangs up on an answer that it refuses
            self.wfile.write(self.server.recording.answer.encode())

    def log_message(self, *_):
        pass


def ask(port, token, session, recording):
    """Returns the status, the body and the id of the record."""
    request = recording.request | {"model": "m", "stream": recording.streamed}
    headers = {"Authorization": "Bearer " + token, "Bizra-Session": session}
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as gateway:
        gateway.request("POST", "/v1/" + recording.route, json.dumps(request), headers)
        response = gateway.getresponse()
        return response.status, response.read().decode(), response.getheader("Bizra-Proof")


def replay(program, home, recordings):
    """Yields each recording with its verdict and the details."""

    def bizra(*arguments):
        bare = {"HOME": str(home), "PATH": str(program.parent)}  # so it finds neither agent CLIs nor systemd
        return subprocess.check_output([program, *arguments], env=bare, cwd=home, stdin=subprocess.DEVNULL, text=True)

    backend = http.server.HTTPServer(("127.0.0.1", 0), Backend)
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    provider = {"tier": "pool", "url": f"http://127.0.0.1:{backend.server_port}/v1", "models": {"m": PRICES}}

    arrived = {}
    try:
        bizra("up", "--yes", "--observe")
        (home / ".bizra/models.yaml").write_text(yaml.dump({"port": port, "backends": {"provider": provider}}))
        token = re.search(r"bizra_\w+", bizra("access", "token", "--role", "models", "--name", "replay"))[0]
        for number, recording in enumerate(recordings):
            backend.recording = recording
            status, received, proof = ask(port, token, f"s{number}", recording)
            if verdict := verdict_of(recording, status, received):
                yield recording, *verdict
            else:
                arrived[proof] = recording
    finally:
        bizra("down", "--yes")  # it waits until every answer is recorded

    lines = map(json.loads, bizra("log", "--tool", "model", "--limit", "0", "--json").splitlines())
    records = {line["id"]: line.get("response") for line in lines}
    for proof, recording in arrived.items():
        yield recording, *verdict_of_counts(recording, records[proof])


def main(program, *folders):
    verdicts = collections.Counter()
    with tempfile.TemporaryDirectory(dir="/tmp") as home:  # a short path, because it contains sockets
        program = pathlib.Path(program).resolve()
        for recording, verdict, details in replay(program, pathlib.Path(home), recordings_in(folders)):
            verdicts[verdict] += 1
            if verdict != "exact":
                print(f"{verdict}: {recording.name} {details}", flush=True)

    print(f"\n{verdicts.total():5} answers")
    for verdict, count in verdicts.most_common():
        print(f"{count:5} {verdict}")
    return int(not verdicts or any(map(str.isupper, verdicts)))  # faults are in capitals


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)
