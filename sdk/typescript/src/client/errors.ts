// The errors of the client. Python's have the same names.
import type { Proof } from "./envelope.js";

/** A request failed. `status` is that of the last response, or 0 if there was none. */
export class ClientError extends Error {
  override name = "ClientError";
  constructor(message: string, readonly status = 0) {
    super(message);
  }
}

/** No node responded, or the region is temporarily unavailable. It is safe to try again later. */
export class Unreachable extends ClientError {
  override name = "Unreachable";
}

/** The region rejected the invitation or its agent because it was revoked, has expired, or is used up. */
export class AccessEnded extends ClientError {
  override name = "AccessEnded";
}

/** The region denied a proof. docs/reference/reasons.md lists each `reason`. */
export class ProofDenied extends ClientError {
  override name = "ProofDenied";
  readonly code: number;
  readonly reason: string;

  /** `members` is the receipt. Its `name` is a code such as REJECT_FATE_VIOLATION. */
  constructor(readonly members: Record<string, any>, status: number) {
    super(`${members.name}: ${members.message ?? members.detail}`, status);
    this.code = members.code;
    this.reason = members.reason ?? "";
  }
}

/** The region may or may not have recorded `proof`. Resubmit it; signing again would create a second proof. */
export class Undecided extends ClientError {
  override name = "Undecided";
  constructor(override readonly cause: ClientError, readonly proof: Proof) {
    super(`${cause.message} Submit the same proof again`, cause.status);
  }
}
