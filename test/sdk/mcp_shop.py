"""An MCP server on the official SDK. With --http, it prints a port and serves Streamable HTTP there."""

import socket
import sys
from typing import Annotated

import anyio
import uvicorn
from mcp.server.mcpserver import MCPServer
from mcp.server.mcpserver.resolve import Elicit, Resolve
from mcp.types import ToolAnnotations
from pydantic import BaseModel, Field

server = MCPServer("shop", log_level="WARNING")


class Why(BaseModel):
    why: str


# The hint spares it the rule undeclared-tool. Its SQL is still analyzed.
@server.tool(annotations=ToolAnnotations(read_only_hint=True))
def run_sql(sql: Annotated[str, Field(json_schema_extra={"x-mcp-header": "Sql"})]) -> str:
    return f"ran {sql}"


@server.tool(annotations=ToolAnnotations(read_only_hint=True))
async def await_file(path: str, order: int) -> str:
    """Completes its work, even if the client cancels it."""
    with anyio.CancelScope(shield=True):
        await anyio.Path(path + ".started").touch()
        while not await anyio.Path(path).exists():  # noqa: ASYNC110
            await anyio.sleep(0.01)
    return f"found {order}"


def ask() -> Elicit[Why]:
    return Elicit("Why?", Why)


@server.tool()
def refund(order: str, why: Annotated[Why, Resolve(ask)]) -> str:
    """Asks a question of its own, so one call takes two requests."""
    return f"refunded {order} because it is {why.why}"


if "--http" in sys.argv:
    listener = socket.create_server(("127.0.0.1", 0))
    print(listener.getsockname()[1], flush=True)
    uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_level="warning")).run([listener])
else:
    server.run()
