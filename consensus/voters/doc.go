// Package voters manages the voters of a region: it exchanges status, compares checkpoints and changes Raft's
// configuration.
//
//   - [Roster] lists the region's voters and clients.
//   - [ServeStatus] and [StatusClient] exchange clock, bootstrap phase, progress and checkpoints.
//   - [CheckpointComparer] compares this replica's checkpoints with the other voters'. It stops a replica that differs
//     from the majority, and reports up to which checkpoint a majority agrees.
//   - [VoteCheck] stops a voter whose disk is an old copy, or whose region was recovered without it.
//   - [DuplicateDetector] detects duplicate nodes, which run with the same key, and split brain after a recovery.
//   - [Voters] changes Raft's configuration to the desired voters, which the operators have listed in the ledger.
//   - [Versions] activates the next state version when enough nodes and regions support it.
//   - [KeySender] and [ServeKeys] transfer the region's keys to a new voter, and to no one else.
//
// All queues, tables, messages and waits are bounded. Close stops all goroutines and waits for them.
package voters
