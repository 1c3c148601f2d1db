// Package children is the state machine's module for child federations. A child is another federation that anchors its
// certificates in this region's ledger. The module owns each child's document, anchors and share of the parent.
//
// It guarantees that a quorum of the child signed each anchor, that each ledger of the child only grows, and that one
// region of a child cannot use up the share of another.
//
// It does not see the child's entries, so an anchor says nothing about their validity.
package children
