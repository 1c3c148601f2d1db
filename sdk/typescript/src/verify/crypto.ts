// Hashes and signatures. They do not use WebCrypto, which browsers offer only on HTTPS pages and which has neither BLAKE3 nor ZIP-215.
// Keys, hashes and signatures are in hexadecimal.
import { ed25519 } from "@noble/curves/ed25519.js";
import { bytesToNumberLE } from "@noble/curves/utils.js";
import { blake3 } from "@noble/hashes/blake3.js";
import { sha256, sha512 } from "@noble/hashes/sha2.js";
import { bytesToHex, concatBytes, hexToBytes } from "@noble/hashes/utils.js";
import { attempt, utf8 } from "./json.js";

export { bytesToHex, hexToBytes };
export const digestOf = (text: string) => bytesToHex(blake3(utf8(text)));
export const sha = (...parts: Uint8Array[]) => bytesToHex(sha256(concatBytes(...parts)));

/** fromBase64 accepts only the standard encoding, with padding and without stray bits. */
export function fromBase64(text: string): Uint8Array | undefined {
  const binary = attempt(() => atob(text));
  return binary !== undefined && btoa(binary) === text ? Uint8Array.from(binary, (c) => c.charCodeAt(0)) : undefined;
}

/** signedProof verifies the signature of an envelope, by the rules of ZIP-215. */
export const signedProof = (key: string, digest: string, signature: string) =>
  ed25519.verify(hexToBytes(signature), hexToBytes(digest), hexToBytes(key), { zip215: true });

/** signedText verifies any other signature as Go's crypto/ed25519 does: without the cofactor. The library has no option for that. */
export function signedText(key: string, text: string | Uint8Array, signature: string): boolean {
  const { Point } = ed25519, r = signature.slice(0, 64), s = bytesToNumberLE(hexToBytes(signature.slice(64)));
  const point = attempt(() => Point.fromBytes(hexToBytes(key), true));
  const message = typeof text === "string" ? utf8(text) : text;
  const k = bytesToNumberLE(sha512(concatBytes(hexToBytes(r + key), message))) % Point.Fn.ORDER;
  return !!point && signature.length === 128 && s < Point.Fn.ORDER && Point.BASE.multiplyUnsafe(s).subtract(point.multiplyUnsafe(k)).toHex() === r;
}

/** included reports whether an audit path of RFC 6962 leads from the data of a leaf to the root of a tree. */
export function included(data: Uint8Array, index: bigint, path: string[], tree: { size: bigint; root: string }): boolean {
  let hash = sha(Uint8Array.of(0), data), used = 0;
  if (index < 0n || index >= tree.size) return false;
  for (let last = tree.size - 1n; last > 0n; index /= 2n, last /= 2n) {
    if (index % 2n === 0n && index === last) continue; // the node has no sibling on this level
    const sibling = path[used++] ?? "";
    hash = sha(hexToBytes("01" + (index % 2n ? sibling + hash : hash + sibling)));
  }
  return used === path.length && hash === tree.root;
}
