// Package checkpoint defines the signed text in which a region states the size and root of its ledger, and the evidence
// that a region signed two texts that contradict each other. A [TreeHead] and a [StateID] name parts of that statement.
//
// A checkpoint's body has the format of c2sp.org/tlog-checkpoint, with three extension lines. A checkpoint note is a
// body with a signature of the region's log key (c2sp.org/signed-note, signature type 0x01). Each checkpoint has
// exactly one encoding, and the package refuses all others, so two checkpoints are equal exactly if their bytes are.
//
// The package does no I/O and accepts untrusted input. The caller takes a region's log key from a federation document.
// Cosignatures and certificates are in protocol/certificate.
package checkpoint
