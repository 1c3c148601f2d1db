package wire

import (
	"encoding/json"

	"github.com/bizra/bizra/protocol/outcome"
)

// FinalityRoot means that a chain of anchors links the entry to a certificate from the root of the tree. It is returned
// only for requests with wait=root.
const FinalityRoot = "root"

// PendingAnchorsMax is the maximum number of anchors that a child can list when it requests a [Link].
const PendingAnchorsMax = 8

// Tree describes a region's position in a tree of federations.
type Tree struct {
	OriginLine string        `json:"origin"`           // origin line of this region
	Parent     *ParentStatus `json:"parent,omitempty"` // nil at the root
	Children   []Child       `json:"children"`         // sorted by name
	Next       string        `json:"next,omitempty"`   // `after` value for the next page
}

// ParentStatus describes how much of a region's ledger is anchored, as seen by the region's leader.
type ParentStatus struct {
	URLs       []string `json:"urls"`
	Name       string   `json:"name"`             // this federation's name in the parent
	OriginLine string   `json:"origin,omitempty"` // the parent's federation and region, once it has responded
	// Path is the ledger's name in the tree: the root's origin line, a child's name, its origin line, and so on.
	Path     []string `json:"path,omitempty"`
	Anchor   *Anchor  `json:"anchor,omitempty"` // latest anchor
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
	Anchors        []Anchor `json:"anchors"` // latest anchor from each region that has sent one
}

// Anchor is a certificate from a child region that the parent has accepted.
type Anchor struct {
	OriginLine string       `json:"origin"` // origin line of the child's region
	Size       int64        `json:"size"`   // number of entries that the certificate covers
	Root       string       `json:"root"`   // their Merkle root
	Index      int64        `json:"index"`  // index of the anchor's entry in the parent's ledger
	Time       outcome.Time `json:"time"`   // log time of that entry
}

// Link is a parent's response to one region of a child federation.
type Link struct {
	Document int64  `json:"document"` // the parent's version of the child's federation document
	Anchor   Anchor `json:"anchor"`   // the region's latest anchor; its size is 0 if there is none
	// Chain links the root's certificate to the region's latest anchor that has reached the root. It is omitted if
	// there is no such anchor.
	Chain json.RawMessage `json:"chain,omitempty"`
	// Lineage contains a random number for the parent and for each higher ancestor below the root, up to 32. A region
	// that finds its own number is part of a cycle.
	Lineage []int64 `json:"lineage,omitempty"`

	// These fields are omitted unless the child requests patterns.
	Patterns []outcome.ListedPattern `json:"patterns,omitempty"` // the parent's list
	Reported []string                `json:"reported,omitempty"` // IDs of the patterns in the region's last report
}
