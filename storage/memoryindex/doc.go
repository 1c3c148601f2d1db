// Package memoryindex is the search index for agents' memories: by words, and by vectors if there is an embedding
// endpoint.
//
// An [Index] is a SQLite database that one process owns. If the file is missing or damaged, [Index.Position] returns to
// 0, and the index is rebuilt. Once a memory is forgotten, its text, words and vectors are overwritten in the files.
//
// A [Follower] feeds a voter's accepted ledger entries to the index, and reads it for a caller. A read sees all entries
// of its view, except a search that reports its lag. Neither returns a memory that was forgotten before. A region
// without memories has no index.
//
// The package does not authenticate: its caller says who is asking.
package memoryindex
