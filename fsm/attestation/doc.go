// Package attestation is the state machine's module for attestation between regions. It owns a region's [Lock] on each
// other region, its votes, the evidence against regions, the handover of locks, and the region's own certificates.
//
// It guarantees that a region never votes for two conflicting checkpoints: a lock advances only with a consistency
// proof, unless operators restart it. docs/spec/safety.md has the invariants.
//
// Its records are replicated by the region's Raft, but are not in the ledger or the state commitment. It does not
// decide when to vote or sign anything; see package consensus/attest.
package attestation
