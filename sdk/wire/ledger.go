package wire

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// Approval is an approver's authorization of one agent call. Until is measured by the region's clock.
type Approval struct {
	Call     string          `json:"call"`           // call ID, 64 hexadecimal digits
	AgentID  string          `json:"agent_id"`       // agent that made the call
	Approver string          `json:"approver"`       // agent_id of the signer
	Rule     string          `json:"rule,omitempty"` // set for a standing approval, which has no effects or expiry
	Effects  []effect.Effect `json:"effects,omitzero"`
	Until    outcome.Time    `json:"until,omitzero"`
	Once     bool            `json:"once"`    // valid for a single transition
	Granted  int64           `json:"granted"` // index of the entry
	// Spent is the index of the entry that consumed or revoked the approval, or nil if there is none.
	Spent *int64 `json:"spent,omitempty"`
}

// Approvals lists the approvals stored in the region's state for one agent, oldest first, including used and expired
// ones.
type Approvals struct {
	Approvals []Approval `json:"approvals"`
}

// WaitMax is the maximum time that a node waits for finality in a single request.
const WaitMax = 30 * time.Second

// Certificate is a certificate for the region's ledger, encoded as a signed note. See docs/spec/protocol.md.
type Certificate struct {
	Size int64  `json:"size"` // number of entries that it covers
	Note string `json:"note"`
}

// Certificates is one page of a region's certificates, sorted by size.
type Certificates struct {
	Certificates []Certificate `json:"certificates"`
	Next         *int64        `json:"next,omitempty"` // `after` value for the next page; nil on the last page

	FirstEntry int64 `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}

// Snapshot describes a file that contains the certified state of a ledger.
type Snapshot struct {
	Size     int64 `json:"size"`     // number of ledger entries that the snapshot covers
	Bytes    int64 `json:"bytes"`    // file size
	Document int64 `json:"document"` // version of the federation document that its certificate names
}

// Snapshots lists a node's snapshots of its region's ledger, oldest first.
type Snapshots struct {
	Snapshots []Snapshot `json:"snapshots"`
}

// SnapshotPartBytes is the maximum number of snapshot bytes in one response.
const SnapshotPartBytes = 4 << 20

// inclusionPathMax is enough for a tree of 2^62 leaves.
const inclusionPathMax = 62

// Verify checks that the tree with the given Root and Size contains the leaf hash at Index (RFC 9162 §2.1.3.2).
//
// It does not verify the leaf's contents or the root. The caller must compare LeafHash with the hash of the entry, and
// Root with a checkpoint or certificate.
func (p *Inclusion) Verify() error {
	if len(p.Path) > inclusionPathMax {
		return fmt.Errorf("inclusion proof: path has %d hashes, maximum is %d", len(p.Path), inclusionPathMax)
	}

	var err error
	parse := func(name, text string) (h merkle.Hash) {
		if !pci.DecodeHex(h[:], text) && err == nil {
			err = fmt.Errorf("inclusion proof: invalid %s %.80q: must be %d lowercase hex digits",
				name, text, 2*len(h))
		}
		return h
	}

	root := parse("root", p.Root)
	leaf := parse("leaf_hash", p.LeafHash)
	path := make([]merkle.Hash, len(p.Path))
	for i, text := range p.Path {
		path[i] = parse(fmt.Sprintf("path[%d]", i), text)
	}

	if err != nil {
		return err
	}
	if err := merkle.CheckInclusion(path, p.Size, root, p.Index, leaf); err != nil {
		return fmt.Errorf("inclusion proof: leaf %d of %d: %w", p.Index, p.Size, err)
	}
	return nil
}

// PatternRecord is a pattern with its signed envelope.
type PatternRecord struct {
	outcome.Pattern
	Proof json.RawMessage `json:"proof"` // canonical form
}

// Patterns is one page of a node's patterns, sorted by children and then by impact.
type Patterns struct {
	Patterns []outcome.Pattern `json:"patterns"`
	Next     *int64            `json:"next,omitempty"` // `from` value for the next page; nil on the last page
}

// PatternFilter is a filter for patterns. Empty fields are ignored.
type PatternFilter struct {
	Region, Agent, Name string
}

// EntryAttachment is an attachment of a ledger entry.
type EntryAttachment struct {
	Index int64  `json:"index"` // index of the entry
	Salt  string `json:"salt" jsonschema:"pattern=^[0-9a-f]{64}$"`
	Text  string `json:"text"`

	// Expired reports that the text only stands for attachments that have expired, and that no archive has.
	Expired bool `json:"expired,omitempty"`
}

// CountedDigestsMax is the maximum number of SHA-256 digests in one [AttachmentCount] request.
const CountedDigestsMax = 15

// AttachmentCount summarizes the attachments that an erasure would affect on one voter. Backups and archives may
// contain more.
type AttachmentCount struct {
	Attachments int64 `json:"attachments"` // number of attachments that would be overwritten
	Bytes       int64 `json:"bytes"`       // total size of those attachments
	First       int64 `json:"first_entry"` // oldest affected entry; 0 if there is none
	Last        int64 `json:"last_entry"`  // latest affected entry
	Erased      int64 `json:"erased"`      // matching attachments that are already erased

	Unknown []string `json:"unknown,omitempty"` // requested SHA-256 digests that the voter has no record of
}

// EntryAttachments is one page of a region's attachments, sorted by entry.
type EntryAttachments struct {
	Attachments []EntryAttachment `json:"attachments"`
	Next        *int64            `json:"next,omitempty"` // `from` value for the next page; nil on the last page
}
