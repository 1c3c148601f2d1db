// Package entry defines the entries of a region's ledger, and reads the parts of them that a verifier needs: the
// [Adoption] of a federation document, a region's [RegionRules], the anchors of a child federation, and a
// [SessionProof] under a [Seal].
//
// An entry has exactly one encoding, and [Parse] rejects all others. The state machine reads payload.data with the
// readers of this package, so a voter and an offline verifier agree on which proofs are well formed.
//
// The package does no I/O and accepts untrusted input. It does not replay entries, which package fsm does, and it does
// not verify that a ledger contains them, which package certificate does.
package entry
