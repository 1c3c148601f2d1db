package federation

import (
	"crypto/ed25519"
	"fmt"
	"strings"

	"github.com/bizra/bizra/pci"
)

// Vote is a region's vote for the next federation document. Regions vote in numbered rounds of two steps.
// docs/reference/protocol.md has the rules.
type Vote struct {
	Version int64 // of the next document
	Round   int64 // from 1
	Commit  bool  // the second step: the region binds itself to the document
	Digest  [32]byte
}

// Endorsement is the signature of a region's cosign key under a vote or a report of locks. Its Raft must have committed
// a vote before.
type Endorsement struct {
	Region    string
	Signature [64]byte
}

// Decision names the next document, with the signatures of a quorum of regions that committed to it in one round.
type Decision struct {
	Version      int64
	Round        int64
	Digest       [32]byte
	Endorsements []Endorsement // sorted by region, each once
}

// DecisionQuorum returns how many of n regions must agree on the next document: ⌊(n+f)/2⌋+1 with f = [FaultsTolerated].
// Any two such quorums share an honest region.
func DecisionQuorum(n int) int { return (n+FaultsTolerated(n))/2 + 1 }

// VoteText returns the text that a region signs for a vote on the successor of this document. It includes this
// document's digest, so a vote is worthless here if retired keys have led the region onto a forged chain.
func (d *Document) VoteText(v Vote) []byte {
	step := "prepare"
	if v.Commit {
		step = "commit"
	}
	return fmt.Appendf(nil, "bizra-document-vote/v1\n%s\nprevious %x\nversion %d\nround %d\n%s %x\n",
		d.Name, d.Digest(), v.Version, v.Round, step, v.Digest)
}

// ReportText returns the text that a region signs for its report of locks under this document. digest is that of the
// report.
func (d *Document) ReportText(digest [32]byte) []byte {
	return fmt.Appendf(nil, "bizra-lock-report/v1\n%s\ndocument %x\n%x\n", d.Name, d.Digest(), digest)
}

// SignedReport reports whether the list has exactly one signature, that of the region under its report of locks.
func (d *Document) SignedReport(region string, digest [32]byte, list []Endorsement) bool {
	r, ok := d.Region(region)
	if !ok || len(list) != 1 || list[0].Region != region {
		return false
	}
	return ed25519.Verify(r.CosignKey[:], d.ReportText(digest), list[0].Signature[:])
}

// CheckEndorsement verifies a region's signature under a vote.
func (d *Document) CheckEndorsement(v Vote, e *Endorsement) error {
	r, ok := d.Region(e.Region)
	if !ok {
		return fmt.Errorf("version %d of the document has no region %.63q", d.Version, e.Region)
	}
	if !ed25519.Verify(r.CosignKey[:], d.VoteText(v), e.Signature[:]) {
		return fmt.Errorf("the endorsement of region %s is not signed with its cosign key", e.Region)
	}
	return nil
}

// CheckQuorum checks that a quorum of this document's regions has signed a vote. The list must be sorted by region.
func (d *Document) CheckQuorum(v Vote, list []Endorsement) error {
	if need := DecisionQuorum(len(d.Regions)); len(list) < need {
		return fmt.Errorf("%d regions have endorsed version %d: %d of %d must",
			len(list), v.Version, need, len(d.Regions))
	}

	for i := range list {
		if i > 0 && strings.Compare(list[i-1].Region, list[i].Region) >= 0 {
			return fmt.Errorf("endorsements must be sorted by region, each once: %q comes after %q",
				list[i].Region, list[i-1].Region)
		}
		if err := d.CheckEndorsement(v, &list[i]); err != nil {
			return err
		}
	}

	return nil
}

// CheckDecision checks a decision. It must be about the next version, and of a quorum of this document's regions.
func (d *Document) CheckDecision(c *Decision) error {
	if c.Version != d.Version+1 {
		return fmt.Errorf("the decision is about version %d, but after version %d comes version %d",
			c.Version, d.Version, d.Version+1)
	}
	vote := Vote{Version: c.Version, Round: c.Round, Commit: true, Digest: c.Digest}
	return d.CheckQuorum(vote, c.Endorsements)
}

// Fields reads or writes the canonical form.
func (e *Endorsement) Fields(m *pci.Fields) {
	m.Text("region", &e.Region, nameBytesMax)
	m.Hex("signature", e.Signature[:])
}
