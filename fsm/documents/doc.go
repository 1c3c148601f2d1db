// Package documents is the state machine's module for federation documents. It owns the documents the ledger
// references, the region's part in choosing the next document, its lock report, and its recoveries.
//
// It guarantees that a document replaces the active one only if the operators of a single-region federation have signed
// it, or a quorum of the regions has chosen it. docs/spec/attestation.md has the rules, and explains why they are
// safe.
//
// It does not activate a document: [Chain] returns the next one, and the machine notifies the other modules. It does
// not decide when to take a step either. Package consensus/amend does that.
package documents
