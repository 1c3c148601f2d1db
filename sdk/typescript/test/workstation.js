// What the tests of governing share. They run under test/sdk/workstation.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, realpathSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { promisify } from "node:util";
import { close } from "bizra";
import { verify } from "bizra/verify";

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

/** Returns the calls of this folder in the user's log. */
export async function records() {
  await close();
  const calls = new Map();
  using log = new DatabaseSync(join(homedir(), ".bizra/calls.db"), { readOnly: true, timeout: 5000 });
  for (const row of log.prepare("SELECT line FROM log ORDER BY position").all()) {
    const line = JSON.parse(row.line);
    calls.set(line.id, { ...calls.get(line.id), ...line });
  }
  return [...calls.values()].filter((call) => call.dir === process.cwd());
}

export const federationDocument = () => readFileSync(join(homedir(), ".bizra/region/federation.json"));

/** Checks that the bundle of a running call proves its key and its exact arguments. */
export async function checkProof(running, args) {
  const { call, index } = verify(await running.bundle(), federationDocument());
  assert.deepEqual([call.verdict, call.key, JSON.parse(call.arguments)], ["allowed", running.key, args]);
  return { entry: Number(index), key: running.key, earlier: running.earlier };
}
