// Package backup copies a region's ledger from a running node into a directory, and reads it there.
//
// The directory has the layout of c2sp.org/tlog-tiles, so other tools can copy, serve and check it. Tiles of entries
// are stored with gzip. A node that prunes uses the directory as its archive. The package promises that
//   - every entry and every hash was checked against the certified root before it was written;
//   - the file checkpoint is replaced last, so a run that was killed leaves the backup as it was,
//     and the next run continues;
//   - a backup never goes back to fewer entries, and never mixes two ledgers;
//   - a new backup has all entries that its node serves, and says which earlier ones it lacks: see [Start].
//
// It does not execute the entries. Package audit does that, and reads a [Dir] as it reads a node.
package backup
