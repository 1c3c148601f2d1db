// Package voters manages the voters of a region: it exchanges status, compares seals and changes Raft's configuration.
//
//   - [Roster] says who the region's voters and clients are.
//   - [ServeStatus] and [StatusClient] exchange clock, bootstrap phase, progress and seals.
//   - [Seals] compares this replica's seals with the other voters'. It stops a replica that differs from the majority,
//     and reports up to which seal a majority agrees.
//   - [VoteCheck] stops a voter whose disk is an old copy, or whose region was recovered without it.
//   - [Voters] changes Raft's configuration to the voters that the operators named in the ledger.
//   - [Versions] activates the next state version when enough nodes and regions know it.
//   - [KeySender] and [ServeKeys] transfer the region's keys to a new voter, and to nobody else.
//
// Every queue, table, message and wait has a limit. Close ends all goroutines and waits for them.
package voters
