// Package attest implements the protocol by which regions certify each other's checkpoints. [Machine] is a state
// machine without I/O: it decides what to sign, propose and send, and its caller does it.
//
// A region's checkpoint becomes a certificate when a quorum of regions has replayed the entries it covers and cosigned
// it. No region may sign two conflicting statements, whichever of its voters signs them. So the machine signs only what
// the region's Raft has committed: its own checkpoints once they are applied and a majority of voters agree on them,
// and cosignatures after the vote was applied. [fsm.Machine] checks that each vote is consistent with the earlier ones.
// It rejects invalid proposals from this package, so they are harmless.
//
// # Terms
//
//   - The origin is the region whose ledger a checkpoint describes. "Own" refers to this voter's region.
//   - A note is a signed checkpoint (C2SP signed-note).
//   - A vote is a Raft command by which a region commits to cosigning a checkpoint. It is not a vote in a Raft
//     election.
//   - A region's lock on an origin is the size and root that its next vote must extend.
//   - A mirror is this node's replay of another region's ledger.
//   - Evidence is a pair of checkpoints that proves that their origin equivocated.
//
// # Use
//
// Every voter runs one [Machine]. It has no durable state: after a restart it reads the applied records through [Views]
// and learns the rest from the other regions. The caller passes events to [Machine.Step], one at a time, as soon as the
// views contain what an event reports, and carries out the outputs. The time must be approximately correct.
//
// A region has one checkpoint in flight, and only the latest message of each kind counts. Gossip carries all of them.
// The origin also delivers its checkpoint in an exchange, whose response waits for the vote: at once if a client waits,
// and otherwise when gossip has brought nothing for a second. Only the origin retries.
//
// Messages may be lost, duplicated, delayed, replayed and forged, and proposals may be lost.
//
// # Guarantees
//
// Of any two checkpoints that a region cosigned, one extends the other. A region receives no more cosignatures once
// there is evidence of Byzantine behavior; its own cosignatures still count. Memory is bounded by the number of
// regions. Step fails only on local storage or key errors, never because of a message.
//
// This package does not decide when to checkpoint and does not follow other regions' ledgers.
package attest
