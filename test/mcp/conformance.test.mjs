// Runs the official conformance suite with and without `bizra mcp`, and compares the result of each check.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { test } from "node:test";

import { withFront } from "./front.mjs";
import { freePort, here, logged, serve } from "./kit.mjs";

const SERVER = "everything-server"; // the official Go SDK's server for this suite

// The other scenarios for clients are about extensions and about OAuth, which the proxy leaves to a bridge.
const CLIENT_SCENARIOS = {
  "2025-11-25": ["initialize", "tools_call", "elicitation-sep1034-client-defaults", "sse-retry"],
  "2026-07-28": [
    "tools_call",
    "request-metadata",
    "sep-2322-client-request-state",
    "http-standard-headers",
    "http-custom-headers",
    "http-invalid-tool-headers",
    "json-schema-ref-no-deref",
    "json-schema-2020-12-preservation",
  ],
};

// suite runs the suite, and returns its checks by name. Of several with one name, a success counts last.
async function suite(...args) {
  const folder = mkdtempSync(`${homedir()}/results-`);
  await once(spawn(here("node_modules/.bin/conformance"), [...args, "--output-dir", folder], { stdio: "ignore" }), "close");

  const checks = {};
  for (const run of readdirSync(folder)) {
    for (const check of JSON.parse(readFileSync(`${folder}/${run}/checks.json`))) {
      const name = `${run.replace(/-\d{4}-\d\d-\d\dT.*/, "")}: ${check.id} ${check.name}`;
      if (check.status !== "INFO" && (checks[name]?.status ?? "SUCCESS") === "SUCCESS") checks[name] = check;
    }
  }
  return checks;
}

const passed = (checks) => Object.values(checks).filter((check) => check.status === "SUCCESS").length;

// compare fails unless each check has the result that it has without the proxy.
function compare(t, proxied, plain) {
  t.diagnostic(`of ${Object.keys(plain).length} checks, ${passed(plain)} pass alone and ${passed(proxied)} proxied`);
  assert.ok(passed(plain) > Object.keys(plain).length / 2, "most checks must pass without the proxy");

  const differences = Object.keys({ ...plain, ...proxied })
    .filter((name) => proxied[name]?.status !== plain[name]?.status)
    .map((name) => `${name}: ${proxied[name]?.status}, want ${plain[name]?.status}. ${proxied[name]?.errorMessage}`);
  assert.ok(differences.length === 0, differences.join("\n"));
}

for (const [revision, scenarios] of Object.entries(CLIENT_SCENARIOS)) {
  test(`server ${revision}`, async (t) => {
    const address = `127.0.0.1:${await freePort()}`;
    const url = `http://${address}/mcp`;
    await serve(t, url, [SERVER, "-http", address, `-stateless=${revision === "2026-07-28"}`]);

    const check = (at) => suite("server", "--url", at, "--suite", "all", "--spec-version", revision);
    const plain = await withFront([SERVER], check);
    for (const [name, { status }] of Object.entries(plain)) {
      if (status !== "SUCCESS") t.diagnostic(`without the proxy: ${status} ${name}`);
    }

    for (const [way, target] of Object.entries({ stdio: ["--", SERVER], url: ["--url", url] })) {
      await t.test(`server over ${way}`, async (t) => {
        compare(t, await withFront(["bizra", "mcp", "--name", way + revision, ...target], check), plain);
        assert.ok(logged(way + revision).length > 0, "the log must have the suite's calls");
      });
    }
  });

  for (const scenario of scenarios) {
    test(`client ${revision} ${scenario}`, async (t) => {
      const options = ["--scenario", scenario, "--spec-version", revision, "--timeout", "120000"];
      const check = (way) => suite("client", "--command", `node '${here("client.mjs")}' ${way}`, ...options);
      compare(t, await check("proxied"), await check("direct"));
    });
  }
}
