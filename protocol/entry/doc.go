// Package entry defines the entries of a region's ledger, and reads the parts of them that a verifier needs: the
// [Adoption] of a federation document, a region's [RegionRules], the anchors of a child federation, and a
// [SessionProof] under a [UnsignedCheckpoint].
//
// An entry has exactly one encoding, and [Parse] rejects all others. The state machine uses this package to read
// payload.data, so voters and offline verifiers agree on which proofs are well formed.
//
// The package performs no I/O and is safe to use on untrusted input. It does not replay entries (see package fsm) or
// verify their inclusion in a ledger (see package certificate).
package entry
