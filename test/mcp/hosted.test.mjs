// Tests what docs/agents/mcp.md says about hosted servers, with the official client and servers.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { test } from "node:test";

import { Client } from "@modelcontextprotocol/client";
import { StdioClientTransport } from "@modelcontextprotocol/client/stdio";
import { DemoInMemoryAuthProvider } from "@modelcontextprotocol/sdk/examples/server/demoInMemoryOAuthProvider.js";
import { requireBearerAuth } from "@modelcontextprotocol/sdk/server/auth/middleware/bearerAuth.js";
import { mcpAuthRouter } from "@modelcontextprotocol/sdk/server/auth/router.js";
import { createMcpExpressApp } from "@modelcontextprotocol/sdk/server/express.js";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";

import { freePort, here, logged, serve } from "./kit.mjs";

async function connect(t, args, env) {
  const client = new Client({ name: "test", version: "1" });
  t.after(() => client.close());
  await client.connect(new StdioClientTransport({ command: "bizra", args: ["mcp", ...args], env, stderr: "ignore" }));
  return client;
}

// startShop starts a server that needs a login with OAuth. ran has the names of the tools that it has run.
async function startShop(t) {
  const url = new URL(`http://127.0.0.1:${await freePort()}/mcp`);
  const provider = new DemoInMemoryAuthProvider();
  const ran = [];

  const app = createMcpExpressApp();
  app.use(mcpAuthRouter({ provider, issuerUrl: new URL(url.origin), resourceServerUrl: url }));
  app.all("/mcp", requireBearerAuth({ verifier: provider }), async (request, response) => {
    const server = new McpServer({ name: "shop", version: "1" });
    for (const [name, destructiveHint] of Object.entries({ status: false, factory_reset: true })) {
      server.registerTool(name, { annotations: { destructiveHint } }, () => {
        ran.push(name);
        return { content: [{ type: "text", text: "done" }] };
      });
    }
    const transport = new StreamableHTTPServerTransport({});
    await server.connect(transport);
    await transport.handleRequest(request, response, request.body);
  });

  const listener = app.listen(url.port, url.hostname);
  t.after(() => listener.close().closeAllConnections());
  await once(listener, "listening");
  return { url: url.href, provider, ran };
}

test("OAuth through mcp-remote", async (t) => {
  const shop = await startShop(t);
  await assert.rejects(connect(t, ["--url", shop.url]), /401.*mcp-remote/);

  // The person agrees at once, so the browser only follows redirects.
  const BROWSER = `${homedir()}/browser`;
  writeFileSync(BROWSER, "#!/usr/bin/env node\nfetch(process.argv[2]);", { mode: 0o700 });

  const args = ["--name", "shop", "--", here("node_modules/.bin/mcp-remote"), shop.url];
  for (const run of ["first run", "second run"]) {
    const client = await connect(t, args, { BROWSER });
    assert.equal((await client.callTool({ name: "status" })).content[0].text, "done");
    assert.match((await client.callTool({ name: "factory_reset" })).content[0].text, /bizra approve/);
    assert.equal(shop.provider.tokens.size, 1, `logins after the ${run}`);
    await client.close();
  }

  assert.deepEqual(shop.ran, ["status", "status"]);
  assert.equal(logged("shop").filter((call) => call.result === "done").length, 2);
});

test("a call after the server's restart", async (t) => {
  const address = `127.0.0.1:${await freePort()}`;
  const url = `http://${address}/mcp`;
  const start = () => serve(t, url, ["everything-server", "-http", address, "-stateless=false"]);

  const server = await start();
  const client = await connect(t, ["--url", url]);
  const before = await client.callTool({ name: "test_simple_text" });
  assert.ok(!before.isError);

  server.kill();
  await once(server, "close");
  await start();
  assert.deepEqual(await client.callTool({ name: "test_simple_text" }), before);
});
