// Certificates: a checkpoint of a region's ledger, as a signed note with the cosignatures of other regions.
import { bytesToHex, fromBase64, hexToBytes, sha, signedText } from "./crypto.js";
import { ascending, originOf, regionOf, type Document } from "./federation.js";
import { need, quote, utf8 } from "./json.js";

const bodyForm = /^([a-z0-9.-]{1,63}\/([a-z0-9.-]{1,63})(?:\/([2-9]|[1-9]\d+))?)\n([1-9]\d*)\n(.{44})\nstate (.{44})\ntime (0|[1-9]\d*)\nfederation ([1-9]\d*) (.{44})\n$/;
const lineForm = /^— ([^\p{White_Space}\0-\x1f+]+) (?=.{8})((?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)?)$/u;

/** readCertificate returns the checkpoint and the signature lines of a note. It verifies nothing. */
export function readCertificate(note: string) {
  const split = note.lastIndexOf("\n\n") + 1, body = note.slice(0, split), parts = bodyForm.exec(body);
  const lines = note.slice(split + 1, -1).split("\n").map((line) => lineForm.exec(line) ?? []);
  need(parts && note.endsWith("\n") && lines.length <= 100 && lines.every(([, , signature]) => signature && atob(signature).length > 4), "the certificate is not a signed checkpoint");
  const [generation, size, time, version] = [3, 4, 7, 8].map((i) => BigInt(parts[i] ?? 0));
  const [root, state, digest] = [5, 6, 9].map((i) => bytesToHex(fromBase64(parts[i]) ?? new Uint8Array()));
  need(size <= 2n ** 40n && [generation, time, version].every((n) => n <= 2n ** 53n) && [root, state, digest].every((h) => h.length === 64), "the checkpoint has a malformed number or hash");
  return { origin: parts[1], region: parts[2], size, root, state, time, version, digest, body, lines: lines.map(([, name, signature]) => ({ name, signature })) };
}

/** checkCertificate verifies the signatures with the keys of a document, and returns the regions that cosigned. */
export function checkCertificate(c: ReturnType<typeof readCertificate>, d: Document): string[] {
  const quorum = Math.floor(2 * d.regions.length / 3) + 1;
  need(c.lines.length === quorum, `the certificate has ${c.lines.length} signatures instead of ${quorum}`);
  const [, ...cosigners] = c.lines.map(({ name, signature }, i) => {
    const r = regionOf(d, name.split("/")[1]), bytes = bytesToHex(fromBase64(signature) ?? new Uint8Array());
    need(r && name === originOf(d, r) && (i === 0 ? name === c.origin : r.name !== c.region), `the signature of ${quote(name)} does not belong in line ${i + 1}`);
    // A signature begins with 4 bytes of its key's hash. In a cosignature, 8 bytes of time follow.
    const [type, key, start] = i === 0 ? ["01", r.log_key, 8] : ["04", r.cosign_key, 24], time = BigInt("0x0" + bytes.slice(8, start));
    need(bytes.slice(0, 8) === sha(utf8(name + "\n"), hexToBytes(type + key)).slice(0, 8) &&
      signedText(key, i === 0 ? c.body : `cosignature/v1\ntime ${time}\n${c.body}`, bytes.slice(start)), `the signature of region ${r.name} is not valid`);
    return r.name;
  });
  need(ascending(cosigners), "the cosignatures must be sorted by region and unique");
  return cosigners;
}
