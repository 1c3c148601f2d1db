// Package region replicates the state machine of one region with hashicorp/raft.
//
// It guarantees that:
//   - A command is acknowledged only when it is persisted by a majority of the voters, including this node, and
//     applied here.
//   - [Region.Read] returns everything that was acknowledged before the call, or an error.
//   - Only current voters may send Raft RPCs. A voter that lost its Raft store cannot vote again under its old ID.
//     Neither can one whose log, term or vote is damaged.
//   - A replica that cannot continue stops and acknowledges nothing more. Causes include a failed or hung disk, an
//     unknown command, and a divergent result. [Region.Failed] returns the reason.
//
// Package submit queues proofs and verifies their signatures. Package fsm decides what a proof does. Package voters
// decides when voters change.
//
// The files about the log, the transport and snapshots handle only Raft entries, and often call them just entries.
//
// A data directory has these parts: raft/ with the votes (bolt), the log (a write-ahead log) and their high-water
// marks, state/ with the state machine's store, snapshots/ with the snapshot pointer and snapshots that are being sent
// or received, and at most one of the marker files described in bootstrap.go.
//
// Besides Raft's goroutines, there is one each for: the leader's duties (leader.go), snapshots and other maintenance,
// each pending command, each remote peer, and the leader's current log write (overlap.go). Each struct documents which
// goroutine owns its fields.
package region
