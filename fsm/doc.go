// Package fsm is the replicated state machine of a region. It applies Raft commands in order, and every replica
// computes the same ledger and the same state.
//
// [Machine.Apply] passes each proof through the gates and returns a [Receipt]. Accepted proofs become entries of the
// ledger. Denied proofs are also recorded, unless an early gate denies them.
//
// The ledger's entries alone determine the state. [Machine.ApplyEntries] replays them: read replicas follow a ledger
// this way, other regions check it, and fsck checks a disk. The store also contains votes and certificates, which are
// not part of that state.
//
// A machine takes the time from the command. It has no clock and no goroutines, and no result depends on randomness or
// on local configuration. It does not verify signatures: the caller does.
//
// This package defines the commands, gate order, sessions, checkpoints and snapshots. Every other part of the state
// belongs to a module in a subdirectory: registry, approvals, accounting, memories, patterns, computemarket, documents,
// attestation and children. A module owns its keys, and never receives the machine. A [View] has a method for each
// module that returns its queries, such as [View.Registry].
//
// A seal is the Raft command that creates a checkpoint. A certificate is a checkpoint that a quorum of regions has
// signed. The horizon is the oldest entry that execution may read. A session's tips are the steps that it can continue
// from.
//
// One goroutine calls Apply. Any goroutine may call [Machine.View].
package fsm
