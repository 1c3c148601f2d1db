// Package protocol is the parent of the packages that define what is signed and how to verify it. It exports nothing.
//
// Nodes, agents and offline verifiers share these packages. They perform no I/O, are safe to use on untrusted input,
// and do not depend on the server. docs/spec/protocol.md specifies the formats for other implementations.
//
// A proof is a signed envelope of package [github.com/bizra/bizra/pci]. These packages define its payload:
//   - [github.com/bizra/bizra/protocol/action] lists what a proof can ask a region to do.
//   - [github.com/bizra/bizra/protocol/attachment] keeps free text off the ledger, so that it can be erased.
//   - [github.com/bizra/bizra/protocol/grant] defines invitations, keys and tokens, and their roles.
//   - [github.com/bizra/bizra/protocol/memory] defines the memories that agents store.
//   - [github.com/bizra/bizra/protocol/pattern] defines shared patterns, and fingerprints of prompt injections.
//
// A region evaluates the proof and appends the result to its ledger:
//   - [github.com/bizra/bizra/protocol/outcome] defines that result, and the receipt that the sender receives.
//   - [github.com/bizra/bizra/protocol/entry] parses ledger entries.
//   - [github.com/bizra/bizra/protocol/merkle] verifies inclusion and consistency proofs of the ledger's Merkle tree.
//
// The other regions replay the ledger and certify it:
//   - [github.com/bizra/bizra/protocol/federation] defines the federation document, which is the root of trust.
//   - [github.com/bizra/bizra/protocol/checkpoint] defines a region's signed statement of its ledger's size and root.
//   - [github.com/bizra/bizra/protocol/certificate] verifies a quorum's signatures of a checkpoint, and bundles.
//
// Most programs need only [github.com/bizra/bizra/sdk/go/client] to submit proofs, and
// [github.com/bizra/bizra/sdk/go/verify] to verify them.
package protocol
