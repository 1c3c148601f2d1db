// Anchors: entries of a parent federation that contain a certificate of its child.
import { readCertificate } from "./certificate.js";
import { included } from "./crypto.js";
import { checkSignature, readEntry, whole } from "./entry.js";
import { ascending } from "./federation.js";
import { anyObject, canonical, hex, list, match, need, object, text, utf8, where, type Json } from "./json.js";

/** child is the name under which the level above registered the federation. */
type Checkpoint = ReturnType<typeof readCertificate> & { child?: string };
type Included = { entry: Json; inclusion: { index: bigint; path: string[] } };

/** A ledger on the path to an entry, and what its certificate proves. */
export interface Level { ledger: string; cosigners: string[]; proves: string }

export const path = list(hex(32), 64);
export const includedMembers = { entry: where(anyObject, "at most 65535 bytes", (v) => canonical(v).length <= 65535), inclusion: object({ index: whole, path }) };
const name = match(/^[a-z0-9.-]{1,63}$/), anchorData = object({ region: name, child: name, certificate: text(8 << 10), proof: list(match(/^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/), 64) });

export const checkInclusion = ({ entry, inclusion }: Included, c: Checkpoint) =>
  need(included(utf8(canonical(entry)), inclusion.index, inclusion.path, c), "the path does not lead from the entry to the attested root");

/** checkEntry reads an entry, and checks that it fits its position and the checkpoint. */
export function checkEntry({ entry, inclusion }: Included, c: Checkpoint) {
  const e = readEntry(entry);
  need(e.region === c.region && e.index === inclusion.index && e.time <= c.time, "the entry's region, index, or time does not match the checkpoint");
  need(!e.proof?.outcome.head || e.proof.outcome.head === e.proof.digest, "the entry's head is not the digest of its proof");
  return e;
}

/** checkRelated checks another entry of a bundle like its own, and returns it. */
export function checkRelated(related: Included, c: Checkpoint) {
  checkInclusion(related, c);
  const e = checkEntry(related, c);
  need(e.proof, `entry ${e.index} has no proof`);
  checkSignature(e.proof);
  return e;
}

/** descend returns the checkpoints from the root down. It checks each anchor like the entry of a bundle, but no signature of a certificate. */
export function descend(root: string, anchors: Included[]): Checkpoint[] {
  const levels: Checkpoint[] = [readCertificate(root)];
  for (const [i, anchor] of anchors.entries()) {
    checkInclusion(anchor, levels[i]);
    const { proof } = checkEntry(anchor, levels[i]);
    need(proof?.payload.action === "child.anchor" && !proof.outcome.code, `entry ${i + 1} is not an accepted anchor`);
    checkSignature(proof);
    const { certificate, child, region } = anchorData(proof.payload.data, "anchor");
    need(region === levels[i].region && !proof.payload.state_hash, `anchor ${i + 1} has the wrong region or a state hash`);
    levels.push({ ...readCertificate(certificate), child });
  }
  if (anchors.length) levels.forEach(cosignersOf);
  return levels;
}

/** cosignersOf checks the names of the signers, which needs no document. */
function cosignersOf(c: Checkpoint): string[] {
  const cosigners = c.lines.slice(1).map(({ name }) => {
    const [, federation, region] = /^([^/]+)\/([a-z0-9.-]{1,63})(?:\/\d{1,16})?$/.exec(name) ?? [];
    need(federation === c.origin.split("/")[0] && region !== c.region, `a cosigner of ${c.origin} is not another region of its federation`);
    return region;
  });
  need(c.lines[0].name === c.origin && ascending(cosigners), `the signers of ${c.origin} must be the origin followed by the cosigners, sorted and unique`);
  return cosigners;
}

/** describe says what each level proves. The signatures of the first must have been verified. */
export const describe = (levels: Checkpoint[]): Level[] => levels.map((c, i) => {
  const cosigners = cosignersOf(c), by = i ? `checked by the quorum of its parent ${levels[i - 1].origin.split("/")[0]}, not here` : "verified here";
  const says = levels[i + 1] ? `never rewritten: the anchor of ${levels[i + 1].child} extends its earlier ones, but does not prove validity` : "valid: the signers replayed the entry";
  const ledger = levels.slice(0, i + 1).flatMap((l, j) => j ? [l.child, l.origin] : l.origin).join(" > ");
  return { ledger, cosigners, proves: `signed by ${[c.region, ...cosigners].join(", ")} (${by}); ${says}` };
});
