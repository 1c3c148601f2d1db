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

// Approval is a person's approval of one call of an agent. Until is by the region's clock.
type Approval struct {
	Call     string          `json:"call"`           // id of the call, 64 hexadecimal digits
	AgentID  string          `json:"agent_id"`       // agent that made the call
	Approver string          `json:"approver"`       // agent_id of the signer
	Rule     string          `json:"rule,omitempty"` // of a standing approval, which has no effects and does not expire
	Effects  []effect.Effect `json:"effects,omitzero"`
	Until    outcome.Time    `json:"until,omitzero"`
	Once     bool            `json:"once"`    // it is valid for one transition only
	Granted  int64           `json:"granted"` // index of the entry
	// index of the entry that used it up or ended it; nil while it is open
	Spent *int64 `json:"spent,omitempty"`
}

// Approvals are the approvals that the region's state has for one agent, oldest first. They include used and expired
// ones.
type Approvals struct {
	Approvals []Approval `json:"approvals"`
}

// WaitMax is the longest time that a node waits for a finality in one request.
const WaitMax = 30 * time.Second

// Certificate is a certificate of the region's ledger: a signed note (docs/reference/protocol.md).
type Certificate struct {
	Size int64  `json:"size"` // number of entries that it covers
	Note string `json:"note"`
}

// Certificates is one page of a region's certificates, sorted by size.
type Certificates struct {
	Certificates []Certificate `json:"certificates"`
	Next         *int64        `json:"next,omitempty"` // the `after` of the next page; nil on the last

	FirstEntry int64 `json:"first_entry,omitempty"` // the list begins here, because the node has pruned
}

// Snapshot is a file with the certified state of a ledger.
type Snapshot struct {
	Size  int64 `json:"size"`  // number of entries after which the ledger had this state
	Bytes int64 `json:"bytes"` // length of the file
}

// Snapshots are those that a node has of its region's ledger, oldest first.
type Snapshots struct {
	Snapshots []Snapshot `json:"snapshots"`
}

// SnapshotPartBytes is the most bytes of a snapshot in one response.
const SnapshotPartBytes = 4 << 20

// inclusionPathMax is enough for a tree of 2^62 leaves.
const inclusionPathMax = 62

// Verify checks that the tree with this Root and Size has the leaf hash at Index (RFC 9162 §2.1.3.2).
//
// It does not check what the leaf contains: compare LeafHash with the hash of your entry. It does not check the root
// either: compare Root with a checkpoint or certificate.
func (p *Inclusion) Verify() error {
	if len(p.Path) > inclusionPathMax {
		return fmt.Errorf("inclusion proof: path has %d hashes, at most %d", len(p.Path), inclusionPathMax)
	}

	var err error
	parse := func(name, text string) (h merkle.Hash) {
		if !pci.DecodeHex(h[:], text) && err == nil {
			err = fmt.Errorf("inclusion proof: %s is %.80q: a hash has %d lower-case hexadecimal digits",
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
	Next     *int64            `json:"next,omitempty"` // the `from` of the next page; nil on the last
}

// PatternFilter selects patterns. An empty field does not restrict the result.
type PatternFilter struct {
	Region, Agent, Name string
}

// EntryAttachment is an attachment of an entry of the ledger.
type EntryAttachment struct {
	Index int64  `json:"index"` // index of the entry
	Salt  string `json:"salt" jsonschema:"pattern=^[0-9a-f]{64}$"`
	Text  string `json:"text"`
}

// CountedDigestsMax is the most SHA-256 that one request for an [AttachmentCount] can name.
const CountedDigestsMax = 15

// AttachmentCount says which texts an erasure would cover on one voter. Backups and archives may have more.
type AttachmentCount struct {
	Attachments int64 `json:"texts"`       // that it would overwrite
	Bytes       int64 `json:"bytes"`       // of these texts
	First       int64 `json:"first_entry"` // the oldest entry with such a text; 0 if there is none
	Last        int64 `json:"last_entry"`  // the latest one
	Erased      int64 `json:"erased"`      // texts that it covers, but that are already erased

	Unknown []string `json:"unknown,omitempty"` // the SHA-256 in the request of which the voter has no record
}

// EntryAttachments is one page of a region's texts, sorted by entry.
type EntryAttachments struct {
	Attachments []EntryAttachment `json:"texts"`
	Next        *int64            `json:"next,omitempty"` // the `from` of the next page; nil on the last
}
