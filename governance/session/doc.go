// Package session keeps the history of a session as a directed acyclic graph of states.
//
// A session begins with a genesis node. Its tips are the nodes that a step can extend. A transition replaces a tip with
// its successor, a branch adds a tip, and a merge replaces several tips with one. A rollback extends a tip with a node
// in the state of one of its ancestors. A node's hash is the digest of the proof that made it, and that proof names its
// parents. So a tip's hash commits to the whole history before it, and an agent can sign many steps ahead.
//
// The package computes what a step changes. It has no I/O, clock or goroutines, and stores nothing: the state machine
// does.
package session
