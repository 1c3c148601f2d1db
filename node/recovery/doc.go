// Package recovery checks and repairs the data directory of a stopped node.
//
//   - [Fsck] and [FsckMirror] replay a ledger and compare the result with the disk. They are read-only.
//   - [Restore] populates the data directory of a new read replica from a backup.
//   - [Audit] replays a backup, or the ledger of a running node, in a separate directory.
//   - [Open] recovers a region from a backup or from one surviving data directory, with new keys. In a federation, it
//     writes the readmission request that the node sends to the other regions.
//
// The package does not start a node or Raft. Only recovery and audit use the network. A recovery takes only certified
// entries from it.
package recovery
