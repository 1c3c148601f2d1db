// Package children is the state machine's module for child federations. A child is another federation that anchors its
// certificates in this region's ledger. The module owns each child's document, anchors and share of the parent.
//
// It guarantees that a quorum of the child signed each anchor, that each child ledger is append-only, and that one
// region of a child cannot exhaust another's share.
//
// It does not see the child's entries, so an anchor says nothing about their validity.
//
// A region's anchor is its last checkpoint that this ledger has accepted.
package children
