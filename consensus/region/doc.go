// Package region replicates the state machine of one region with hashicorp/raft.
//
// It guarantees that:
//   - A command is acknowledged only after a majority of the voters, including this node, have persisted it, and this
//     node has applied it.
//   - [Region.Read] returns everything that was acknowledged before the call, or an error.
//   - Only current voters may send Raft RPCs. A voter that lost its Raft store cannot vote again under its old ID.
//     Neither can one whose log, term or vote is damaged.
//   - A replica that cannot continue stops and acknowledges nothing more. Causes include a failed or hung disk, an
//     unknown command, and a divergent result. [Region.Failed] returns the reason.
//
// Package submit queues proofs and verifies their signatures. Package fsm decides what a proof does. Package voters
// decides when voters change.
//
// In the code for the log, the transport and snapshots, "entry" means a Raft entry, not a ledger entry. A seal is the
// Raft command that makes every voter compute a checkpoint of the ledger, and to seal is to commit one.
//
// A data directory contains raft/ with the term and vote (bolt), the log (a write-ahead log) and their high-water
// marks; state/ with the state machine's store; snapshots/ with the snapshot pointer and the snapshots that are being
// sent or received; attachments/; and the marker files described in bootstrap.go.
//
// The files, by job:
//   - Starting, stopping and reporting (region.go, config.go, bootstrap.go, stop.go, status.go, errors.go,
//     raftlogger.go).
//   - Proposing, applying and reading (propose.go, sealing.go, statemachine.go, decode.go, read.go).
//   - Leadership and membership (leader.go, election.go, clock.go, membership.go, progress.go, unresponsive.go).
//   - The Raft log (raftlog.go, raftlog_wal.go, raftlog_votes.go, raftlog_marks.go, logstore.go, logsizes.go,
//     overlap.go).
//   - Raft's RPCs (network.go, transport.go, transport_peer.go, transport_check.go, pipeline.go, idle.go).
//   - Snapshots (snapshot.go, snapshot_pointer.go, snapshot_stream.go, snapshot_receive.go, snapshot_swap.go).
//   - Attachments and their erasure (attachments.go, attachments_damage.go, erase.go, kept.go).
//   - Disks that are full, slow, damaged or old (durable.go, diskspace.go, space_unix.go, diskspeed.go, watchdog.go,
//     state_damage.go, olddisk.go).
//   - Recovery (recover.go, recover_damaged.go, recover_rebuild.go).
//
// Besides Raft's goroutines, there is one each for the leader loop (leader.go), snapshots and other maintenance, each
// pending command, each remote peer, and the leader's current log write (overlap.go). Each struct documents which
// goroutine owns its fields.
package region
