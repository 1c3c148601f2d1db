// Package memoryindex provides keyword search over agent memories, and vector search if an embedding endpoint is
// configured.
//
// An [Index] is a SQLite database owned by one process. If it is missing or corrupted, [Index.Position] resets to 0 and
// the index is rebuilt. When a memory is forgotten, its text, terms and vectors are overwritten on disk.
//
// A [Follower] feeds a voter's accepted ledger entries to the index and serves reads. Reads reflect all entries in
// their view, except for searches that report lag, and never return a previously forgotten memory. No index is created
// for a region without memories.
//
// The caller is responsible for authentication.
package memoryindex
