// Package submit routes proofs from the receiving node to the region's log, and returns their receipts.
//
// Every node has a [Queue]. On the leader, a proof goes through these steps:
//
//  1. Admission: the node has capacity, and the sender has not sent too many bad proofs (source.go, charge.go).
//  2. Decoding and verification, in batches. Senders take turns (verify.go).
//  3. Throttling of agents that the region limits (throttle.go).
//  4. Analysis of tool calls. Accounts take turns (screen.go, backlog.go, scheduler.go, analyze.go).
//  5. A Raft entry, together with other proofs that are ready (propose.go).
//  6. After the commit, storage of the attachments that came with the proof.
//
// Other nodes admit a proof too, and forward it unchanged to the leader (route.go, forward.go, parts.go, wire.go).
//
// After any error except [region.ErrUnknownOutcome], nothing was committed. The same envelopes may always be
// resubmitted and return the same receipts. No sender can block other senders' proofs. All queues are bounded.
//
// A submission is the proofs of one call of [Queue.Submit]. A source is the client or node that sent it. An account is
// the group of agents that shares CPU time for analysis. Package fsm decides what a proof does.
package submit
