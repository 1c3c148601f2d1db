// Package retention prunes certified data and measures a node's disk growth.
//
// One [Pruner] covers the node's ledger, its mirrors, and the stores in [Aside] that it no longer follows. Data is
// deleted only after the node has held it for the retention period, by its own clock, and never past the horizon of a
// snapshot the node serves. Unless archiving is disabled, the region's own data must also be verifiably archived first.
// If pruning is blocked, the status reports the cause, and pruning resumes automatically once it is fixed. The package
// writes no backups and has no effect on state machine results.
package retention
