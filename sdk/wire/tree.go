package wire

import (
	"encoding/json"

	"github.com/bizra/bizra/protocol/outcome"
)

// FinalityRoot means that anchors lead from the entry to a certificate of the tree's root. Only a request with
// wait=root returns it.
const FinalityRoot = "root"

// PendingAnchorsMax is the largest number of anchors that a child names when it asks for a [Link].
const PendingAnchorsMax = 8

// Tree is the place of a region in a tree of federations.
type Tree struct {
	Origin   string        `json:"origin"`           // origin line of this region
	Parent   *ParentStatus `json:"parent,omitempty"` // nil at the root
	Children []Child       `json:"children"`         // sorted by name
	Next     string        `json:"next,omitempty"`   // after of the next page
}

// ParentStatus says how far a region's ledger is anchored. It is the view of the region's leader.
type ParentStatus struct {
	URLs   []string `json:"urls"`
	Name   string   `json:"name"`             // under which the parent knows this federation
	Origin string   `json:"origin,omitempty"` // the parent's federation and region, once it has responded
	// Path is the ledger's name in the tree: the root's origin line, a child's name, its origin line, and so on.
	Path     []string `json:"path,omitempty"`
	Anchor   *Anchor  `json:"anchor,omitempty"` // the last one
	RootSize int64    `json:"root_size"`        // number of entries that have reached the root
	Error    string   `json:"error,omitempty"`  // why the last attempt failed, and what to do
}

// Child is a federation that is registered in a region.
type Child struct {
	Name           string   `json:"name"`
	Federation     string   `json:"federation"`
	Document       int64    `json:"document"` // version of its federation document
	DocumentDigest string   `json:"document_digest"`
	Removed        bool     `json:"removed,omitempty"`
	Anchors        []Anchor `json:"anchors"` // the last one of each region that has sent one
}

// Anchor is a certificate of a child's region that the parent has accepted.
type Anchor struct {
	Origin string       `json:"origin"` // origin line of the child's region
	Size   int64        `json:"size"`   // number of entries that the certificate covers
	Root   string       `json:"root"`   // their Merkle root
	Index  int64        `json:"index"`  // of the anchor's entry in the parent's ledger
	Time   outcome.Time `json:"time"`   // log time of that entry
}

// Link is what a parent tells one region of a child.
type Link struct {
	Document int64  `json:"document"` // version of the child's federation document that the parent has
	Anchor   Anchor `json:"anchor"`   // the region's last one; its size is 0 before the first
	// Chain leads from the root's certificate to the latest of the region's anchors that has reached the root. It is
	// left out if there is none.
	Chain json.RawMessage `json:"chain,omitempty"`
	// Lineage has a random number of the parent and of each further ancestor below the root, at most 32. A region
	// that finds its own number is in a cycle.
	Lineage []int64 `json:"lineage,omitempty"`

	// These are left out unless the child asks for patterns.
	Patterns []outcome.ListedPattern `json:"patterns,omitempty"` // the parent's list
	Reported []string                `json:"reported,omitempty"` // IDs of the patterns in the region's last report
}
