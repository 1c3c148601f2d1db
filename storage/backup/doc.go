// Package backup copies a region's ledger from a running node into a directory, and reads it back.
//
// The directory uses the c2sp.org/tlog-tiles layout, so other tools can copy, serve and check it. Tiles of entries
// are stored with gzip. A node that prunes uses the directory as its archive. The package guarantees that
//   - every entry and every hash was checked against the certified root before it was written;
//   - the checkpoint file is replaced last, so an interrupted run leaves the backup intact,
//     and the next run resumes;
//   - a backup never shrinks, and never mixes two ledgers;
//   - a new backup contains all entries its node serves, and records which earlier ones are missing; see [Start].
//
// It does not replay the entries. Package audit does that, and reads a [Dir] as it reads a node.
package backup
