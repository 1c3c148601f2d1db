// Package fsm is the replicated state machine of a region. It applies Raft commands in order, and every replica
// computes the same ledger and the same state.
//
// [Machine.Apply] passes each proof through the gates and returns a [Receipt]. Accepted proofs become entries of the
// ledger. So do denied ones, unless one of the first gates denies them.
//
// The ledger's entries alone determine the state. [Machine.ApplyEntries] executes them again: members follow a ledger
// this way, other regions check it, and fsck checks a disk. The store also has votes and certificates, which are not
// part of that state.
//
// A machine takes the time from the command. It has no clock and no goroutines, and no result depends on randomness or
// on local configuration. It does not verify signatures: the caller does.
//
// One goroutine calls Apply. Any goroutine may call [Machine.View].
package fsm
