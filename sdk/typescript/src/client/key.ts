// An agent's key, in the files of `bizra keygen`.
import { createPrivateKey, createPublicKey, randomBytes, sign, type KeyObject } from "node:crypto";
import { readFileSync, statSync, writeFileSync } from "node:fs";

const seedBytes = 32;
const tokenSeconds = 300;
const pkcs8 = Buffer.from("302e020100300506032b657004220420", "hex"); // the seed follows
const openssh = Buffer.from("openssh-key-v1\0\0\0\0\x04none\0\0\0\x04none"); // without a passphrase
const opensshSeedAt = 161; // the public key follows the seed

/** An Ed25519 private key. `new Key()` generates a new one. */
export class Key {
  /** The public key in hexadecimal, which an operator uses to register the agent. */
  readonly public: string;
  #secret: KeyObject;

  constructor(seed: Uint8Array = randomBytes(seedBytes)) {
    if (seed.length !== seedBytes) throw new TypeError(`a seed must be ${seedBytes} bytes, got ${seed.length}`);
    this.#secret = createPrivateKey({ key: Buffer.concat([pkcs8, seed]), format: "der", type: "pkcs8" });
    this.public = createPublicKey(this.#secret).export({ format: "der", type: "spki" }).subarray(-32).toString("hex");
  }

  /** Loads a key created by `bizra keygen`, `ssh-keygen` or `openssl genpkey`. */
  static load(path: string): Key {
    if (statSync(path).mode & 0o077) throw new Error(`${path} is accessible by other users: run \`chmod 600\` on it`);
    const data = Buffer.from(readFileSync(path, "latin1").split("-----")[2] ?? "", "base64");
    const begins = (prefix: Buffer) => data.subarray(0, prefix.length).equals(prefix);

    if (begins(pkcs8) && data.length === pkcs8.length + seedBytes) return new Key(data.subarray(pkcs8.length));

    const pair = data.subarray(opensshSeedAt, opensshSeedAt + 2 * seedBytes);
    if (begins(openssh) && pair.length === 2 * seedBytes) {
      const key = new Key(pair.subarray(0, seedBytes));
      if (key.public === pair.toString("hex", seedBytes)) return key;
    }
    throw new Error(`${path} is not an unencrypted Ed25519 private key: create one with \`bizra keygen\``);
  }

  /** Saves the key to a new file that only its owner can read. */
  save(path: string): void {
    writeFileSync(path, this.#secret.export({ format: "pem", type: "pkcs8" }), { flag: "wx", mode: 0o600 });
  }

  /** Returns the signature of a message, in hexadecimal. */
  sign(message: Uint8Array): string {
    return sign(null, message, this.#secret).toString("hex");
  }

  /** Returns a token that authenticates this key to the region `FEDERATION/REGION` for five minutes. */
  token(origin: string): string {
    const expiry = Math.floor(Date.now() / 1000) + tokenSeconds;
    return `${this.public}.${expiry}.${this.sign(Buffer.from(`bizra-reader-v1\n${origin}\n${expiry}\n`))}`;
  }
}
