// What the tests of governing share. They run under test/sdk/workstation.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, readdirSync, realpathSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { close } from "bizra";
import { requireProof, verify } from "bizra/verify";

assert.ok(process.env.BIZRA_BIN, "run the tests with `make test-sdk`, or with `../../test/sdk/workstation npm test`");

export const run = promisify(execFile);
export const sign = (id) => run("sign-approval", [id]);
export const approvalIn = (text) => text.match(/bizra approve ([\w-]+)/)[1];
export const payment = { does: "pays" };

/** Moves to a new folder, so that a test has its own approvals and records. */
export function newFolder() {
  process.chdir(realpathSync(mkdtempSync(join(homedir(), "shop-"))));
  return process.cwd();
}

// Node 20 cannot read SQLite.
const printLog = `import sqlite3, sys
for (line,) in sqlite3.connect(f"file:{sys.argv[1]}?mode=ro", uri=True).execute("SELECT line FROM log ORDER BY position"): print(line)`;

/** Returns the calls of this folder in the user's log. */
export async function records() {
  await close();
  const calls = new Map();
  const { stdout } = await run("python3", ["-c", printLog, join(homedir(), ".bizra/calls.db")], { maxBuffer: Infinity });
  for (const line of stdout.split("\n").filter(Boolean).map(JSON.parse)) {
    calls.set(line.id, { ...calls.get(line.id), ...line });
  }
  return [...calls.values()].filter((call) => call.folder === process.cwd());
}

/** Returns the key of a running call, after checking its bundle as the server behind a tool would. */
export async function checkedKey(call, args) {
  const home = join(homedir(), ".bizra");
  const document = readFileSync(join(home, readdirSync(home, { recursive: true }).find((path) => path.endsWith("federation.json"))));
  const bundle = await call.bundle();
  const { region, proof, tool } = verify(bundle, document);
  const expected = { region, agent: proof.agent, tool, arguments: args, maxAge: 600_000, allowUnattested: true };
  assert.equal(requireProof(bundle, document, expected), call.key);
  return call.key;
}
