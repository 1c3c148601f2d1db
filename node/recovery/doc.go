// Package recovery checks and repairs the data directory of a node that is not running.
//
//   - [Fsck] and [FsckMirror] execute a ledger again and compare the result with the disk. They change nothing.
//   - [Restore] fills the data directory of a new read replica from a backup.
//   - [Audit] executes a backup, or the ledger of a running node, in a directory of its own.
//   - [Open] continues a region that has lost most of its disks, from one surviving data directory.
//   - [Readmission] creates the federation document with which such a region returns to its federation.
//
// The package starts no node and no Raft. Only a recovery and an audit use the network, to ask other nodes for their
// entries.
package recovery
