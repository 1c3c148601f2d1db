// Package pci implements the Proof-Carrying Inference (PCI) envelope: a signed JSON document in which an agent states
// what it is doing. A signed envelope is called a proof.
//
// A signer fills in a [Draft] and calls [Sign]. A receiver calls [Decode], then [Envelope.Verify], or [VerifyBatch] for
// many envelopes. Every rejection is a [*Reject] with a [Code].
//
// The package defines the canonical form and the signed digest, and implements the stateless gates: time, scores and
// policy. Results depend only on the input bytes and arguments, so all replicas agree. Agents, nonces, sessions and
// budgets are checked by the state machine. All functions are safe for concurrent use. docs/spec/envelope.md
// specifies the format for other implementations.
//
// # Canonical JSON
//
// [Parse] returns an immutable [Value]. Unlike [encoding/json], it rejects duplicate names, lone surrogates and invalid
// UTF-8, and it enforces [Limits]. [Object] reads the fields of a value, and [Fields] describes an object once for both
// reading and writing.
package pci
