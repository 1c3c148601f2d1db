"""Requests to the nodes of a region, with and without `await`.

An operation is written once, as a generator. It yields a request, the seconds of a pause or a function that blocks, and gets the
answer.
"""

import asyncio
import ipaddress
import json
import random
import time
from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from functools import update_wrapper
from typing import Any, Concatenate, NamedTuple, overload

import httpx

from ._canonical import Object

_ANSWER_BYTES_MAX = 8 << 20
_ACCESS_ENDED = "urn:bizra:problem:access-ended"


class Error(Exception):
    """A request failed. `status` is that of the last answer, or 0 if there was none."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class Pruned(Error):
    """The node has deleted the entries before `first_entry`. The region's archive may have them."""

    def __init__(self, message: str, first_entry: int = 0) -> None:
        super().__init__(message, 410)
        self.first_entry = first_entry


class Unreachable(Error):
    """No node has responded, or the region cannot decide now. It is safe to try again later."""


class AccessEnded(Error):
    """The region refuses the invitation or its agent: it was revoked, has expired, or is used up."""


class Answer(NamedTuple):
    status: int
    body: bytes
    retry_after: str = ""

    def json(self) -> Object:
        with suppress(ValueError, RecursionError):
            if type(value := json.loads(self.body)) is dict:
                return value
        return {}

    def error(self) -> Error:
        problem = self.json()
        message = problem.get("detail") or self.body[:240].decode(errors="replace") or f"status {self.status}"
        if 300 <= self.status < 400:
            message = "unexpected redirect: use the node's direct URL"
        if problem.get("type") == _ACCESS_ENDED:
            return AccessEnded(message, self.status)
        return Pruned(message, problem.get("first_entry", 0)) if self.status == 410 else Error(message, self.status)


# A request is a node and the arguments for httpx.
type Steps[T] = Generator[tuple[str, Object] | float | Callable[[], Any], Any, T]


class Nodes:
    def __init__(self, nodes: Sequence[str], retries: int) -> None:
        self._nodes, self._retries, self._at = list(nodes), retries, 0
        self._pools: dict[str, Any] = {}

    def _request(self, path: str, token: str | None, body: bytes | None = None, **query: Any) -> Steps[Answer]:
        """Sends the same bytes to one node after the other, until one decides."""
        headers = {"Content-Type": "application/json"} | ({"Authorization": "Bearer " + token} if token else {})
        request = {"method": "POST" if body else "GET", "url": path, "content": body, "params": query, "headers": headers}
        for attempt in range(self._retries + 1):
            at = self._at
            answer: Answer = yield self._nodes[at], request
            if answer.status not in (0, 408, 429, 500, 502, 503, 504) or (answer.status == 429 and "finality" in answer.json()):
                return answer
            self._at, (rounds, place) = (at + 1) % len(self._nodes), divmod(attempt + 1, len(self._nodes))
            if place == 0 and attempt < self._retries:
                asked = float(answer.retry_after) if answer.retry_after.isdecimal() else 0.0
                yield max(min(asked, 15.0), min(0.05 * 2.0 ** min(rounds, 7), 5.0) * random.uniform(0.5, 1))

        if isinstance(failure := answer.error(), AccessEnded):
            raise failure
        advice = "check that it is running and reachable from this machine"
        raise Unreachable(f"the region is not responding: {advice} ({self._where()}: {failure}).", answer.status)

    def _where(self) -> str:
        return ", ".join(self._nodes)

    def _pool(self, node: str, client: Any, transport: Any) -> Any:
        if node not in self._pools:
            url, direct = node, None  # without a transport, httpx obeys $HTTP_PROXY
            if node.startswith("unix:"):
                url, direct = "http://localhost", transport(uds=node.removeprefix("unix://"))
            elif _is_loopback(httpx.URL(node).host):  # a proxy would ask a node on its own machine
                direct = transport()
            self._pools[node] = client(base_url=url, transport=direct, timeout=httpx.Timeout(30, connect=5))
        return self._pools[node]


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _grow(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > _ANSWER_BYTES_MAX:
        raise httpx.ReadError("the response exceeds 8 MiB")


class Blocking(Nodes):
    def _run[T](self, steps: Steps[T]) -> T:
        answer = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            if isinstance(step, tuple):
                answer = self._send(*step)
            elif callable(step):
                answer = step()
            else:
                time.sleep(step)

    def _send(self, node: str, request: Object) -> Answer:
        try:
            with self._pool(node, httpx.Client, httpx.HTTPTransport).stream(**request) as response:
                body = bytearray()
                for chunk in response.iter_bytes():
                    _grow(body, chunk)
                return Answer(response.status_code, bytes(body), response.headers.get("Retry-After", ""))
        except httpx.RequestError as error:
            return Answer(0, repr(error).encode())


class Awaiting(Nodes):
    async def _run[T](self, steps: Steps[T]) -> T:
        answer = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            if isinstance(step, tuple):
                answer = await self._send(*step)
            else:
                answer = await (asyncio.to_thread(step) if callable(step) else asyncio.sleep(step))

    async def _send(self, node: str, request: Object) -> Answer:
        try:
            async with self._pool(node, httpx.AsyncClient, httpx.AsyncHTTPTransport).stream(**request) as response:
                body = bytearray()
                async for chunk in response.aiter_bytes():
                    _grow(body, chunk)
                return Answer(response.status_code, bytes(body), response.headers.get("Retry-After", ""))
        except httpx.RequestError as error:
            return Answer(0, repr(error).encode())


class operation[**P, T]:
    """Makes a method of a generator. It blocks or returns a coroutine, as its client does."""

    def __init__(self, steps: Callable[Concatenate[Any, P], Steps[T]]) -> None:
        self._steps = steps

    @overload
    def __get__(self, client: Blocking, _: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, client: Awaiting, _: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __get__(self, client: Any, _: type) -> Any:
        return update_wrapper(lambda *args, **kwargs: client._run(self._steps(client, *args, **kwargs)), self._steps)
