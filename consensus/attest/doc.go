// Package attest implements the protocol by which regions certify each other's checkpoints. [Machine] is a state
// machine without I/O: it decides what to sign, propose and send, and its caller does it.
//
// A region's checkpoint becomes a certificate when a quorum of regions has re-executed the entries it covers and
// cosigned it. No region may sign two contradicting statements, whichever of its voters signs them. So the machine
// signs only what the region's Raft has committed: its own checkpoints after their seals were applied and a majority of
// the voters agrees on them, and cosignatures after the vote was applied. [fsm.Machine] checks that each vote is
// consistent with the earlier ones. A wrong proposal of this package is refused there and does no harm.
//
// # Use
//
// Every voter runs one [Machine]. It has no durable state: after a restart it reads the applied records through [Views]
// and learns the rest from the other regions. The caller passes events to [Machine.Step], one at a time, as soon as the
// views contain what an event reports, and carries out the outputs. The time must be approximately correct.
//
// In an exchange, two regions give each other what gossip did not deliver. The one that opens it sends
// [Machine.Exchange]. The other passes that to Step as [Exchanged], and responds with its own [Machine.Exchange], which
// the first passes to Step.
//
// Messages may be lost, duplicated, delayed, replayed and forged, and proposals may be lost.
//
// # Guarantees
//
// Of any two checkpoints that a region cosigned, one extends the other. A region gets no more cosignatures once there
// is evidence that it lied; its own cosignatures still count. Memory is bounded by the number of regions. No message
// causes an error of Step, only a failure of this node's storage or keys.
//
// This package does not decide when to seal and does not follow other regions' ledgers.
package attest
