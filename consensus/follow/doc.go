// Package follow copies ledgers between nodes, over streams of /bizra/entries/1.0.0.
//
// [Serve] streams a region's ledger to followers: first the entries that they lack, then each new entry and checkpoint.
// Every node of a region can serve it. A [Follower] receives a ledger from one peer at a time and replays each entry
// with its own replica. If the peer fails, stalls, lags or sends invalid data, it fails over to another peer. [Mirrors]
// keeps a mirror of each other region's ledger on a voter.
//
// # Terms
//
//   - The checkpoints in a stream are unsigned. A certificate is a checkpoint that a quorum of regions has signed.
//   - A standby is a mirror that holds no stream and is only updated periodically.
//   - This region's lock on a mirrored ledger is the size and root that its future cosignatures must extend.
//   - A voucher is a region's signed statement that a checkpoint has the correct state.
//
// # Guarantees
//
//   - A follower keeps only what its own replica computes from an entry, in order and without gaps. It accepts a
//     checkpoint only if the replica computes the same one. A peer that sends anything else is avoided for a few
//     minutes.
//   - If most of the region's voters send the same data and the replica rejects it, the replica is wrong. The follower
//     then stops with [ErrDiverged] and removes nothing. A mirror of another region's ledger reports it instead
//     ([Config.OnRefused]) and stays as it is.
//   - A replica never mixes two ledgers. Each stream starts with the root of the entries that the replica has. If most
//     of the region's voters have another root, the follower stops with [ErrForked], and the replica must be rebuilt.
//   - A mirror leaves a peer whose entries do not reproduce a checkpoint that the region signed, or not within 30 s:
//     see checkpoints.go.
//   - [FollowerStatus.Age] bounds the replica's staleness, through any chain of peers and without comparing clocks. If
//     two read replicas follow each other, both see their age grow.
//   - If the peers have pruned what a replica lacks, state sync builds a new store from a certified snapshot, and
//     trusts no peer: see sync.go. Other peers are queried before a claim of pruning is believed: see pruned.go.
//   - A panic while a mirror replays entries or imports a snapshot stops only that mirror: see panic.go.
//   - Another region cannot slow the remaining regions below an equal share: see scheduler.go.
//   - Frames, entries, streams and waits have limits. A reader that is too slow is disconnected.
//
// Inside a region, the voters are trusted: see voters.go.
//
// # Protocol
//
// Package p2p defines the framing. The client opens a stream and sends one request {version, body}. The server reads
// the version before the body. The body contains the region, the index of the first entry, the minimum size of the
// first checkpoint, the maximum number of entries (0: the stream stays open), and the digest of the federation document
// that the client has. Checkpoints are requested by size because each follower numbers its own. The first frame
// contains the root of the entries before the first requested one.
//
// The server responds with frames. Each reports how many entries and checkpoints the server has, the log time of its
// last entry, and the age (staleness) of its copy of the ledger:
//
//   - entries: consecutive, and never beyond the size of a checkpoint that was not sent yet; compressed if four or more
//   - document: a part of the federation document that the next entry activates, unless the client has it; all
//     parts come before the entry
//   - checkpoint: directly after the entry that completes its size
//   - certificate: only on a sparse stream, after its checkpoint; see sparse.go
//   - heartbeat: when everything was sent, and every 5 s from then on, or every 750 ms on a sparse stream
//   - refusal: the last frame, with a code and a message, for example because the client has more than the server
//
// The client sends nothing after its request. A stream with a maximum ends after that many entries, or when there are
// no more.
//
// State sync has two more requests, with the same access rules and limits: for the file of a snapshot from an offset
// on, and for batches of hashes and entries, each with a proof against the snapshot's root.
package follow
