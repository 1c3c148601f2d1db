// Package recovery checks and repairs the data directory of a node that is not running.
//
//   - [Fsck] and [FsckMirror] execute a ledger again and compare the result with the disk. They change nothing.
//   - [Restore] fills the data directory of a new read replica from a backup.
//   - [Audit] executes a backup, or the ledger of a running node, in a directory of its own.
//   - [Open] continues a region from a backup or from one surviving data directory, with new keys. In a federation, it
//     leaves the request with which the node asks the other regions for its readmission.
//
// The package starts no node and no Raft. Only a recovery and an audit use the network, to ask other nodes for their
// entries.
package recovery
