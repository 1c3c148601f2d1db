// Package checkpoint defines checkpoints, which are a region's signed statements of its ledger's size and root hash,
// and evidence that a region signed two conflicting checkpoints. [TreeHead] and [StateID] represent parts of a
// checkpoint.
//
// A checkpoint body uses the c2sp.org/tlog-checkpoint format, with three extension lines. A checkpoint note is a body
// signed with the region's log key (c2sp.org/signed-note, signature type 0x01). Each checkpoint has exactly one
// encoding and all others are rejected, so two checkpoints are equal if and only if their bytes are equal.
//
// The package performs no I/O and is safe to use on untrusted input. Callers obtain a region's log key from a
// federation document. For cosignatures and certificates, see protocol/certificate.
package checkpoint
