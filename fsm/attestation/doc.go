// Package attestation is the state machine's module for attestation between regions. It owns a region's [Lock] on each
// other region, its votes, the evidence against regions, the handover of locks, and the region's own certificates.
//
// It guarantees that a region never votes for two conflicting checkpoints: a lock advances only with a consistency
// proof, unless operators restart it. docs/spec/safety.md has the invariants.
//
// Its records are replicated by the region's Raft, but are not in the ledger or the state commitment. It does not
// decide when to vote or sign anything; see package consensus/attest.
//
// The origin is the region whose ledger a checkpoint describes. A region's lock on an origin is the size and root that
// all its future cosignatures of that ledger must extend.
package attestation
