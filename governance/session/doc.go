// Package session models the history of an agent's session as a directed acyclic graph of states.
//
// [Open] creates a [Session] with a genesis node, and [Session.Apply] returns the session after a [Step]. A step
// extends a [Tip]. A transition replaces a tip with its successor, a branch adds a tip, and a merge replaces several
// tips with one. A rollback extends a tip with a node in the state of one of its ancestors. [State.Successors] lists
// the allowed transitions.
//
// A node's [Hash] is the digest of the proof that created it, and that proof references the node's parents. A tip's
// hash therefore commits to its entire history, and an agent can sign many steps without waiting for receipts.
//
// This package only computes the changes that a step makes. The state machine stores the result.
package session
