package federation

import (
	"crypto/ed25519"
	"fmt"
	"strings"

	"github.com/bizra/bizra/pci"
)

// Vote is a region's vote for the next federation document. Regions vote in numbered rounds of two steps each. See
// docs/spec/attestation.md for the rules.
type Vote struct {
	Version int64 // version of the next document
	Round   int64 // from 1
	Commit  bool  // the second step: the region binds itself to the document
	Digest  [32]byte
}

// Endorsement is a signature by a region's cosign key over a vote or a lock report. A vote must be committed to the
// region's Raft log before it is signed.
type Endorsement struct {
	Region    string
	Signature [64]byte
}

// Decision identifies the next document, with signatures from a quorum of regions that committed to it in the same
// round.
type Decision struct {
	Version      int64
	Round        int64
	Digest       [32]byte
	Endorsements []Endorsement // sorted by region, without duplicates
}

// DecisionQuorum returns how many of n regions must agree on the next federation document: ⌊(n+f)/2⌋+1 with f =
// [FaultsTolerated]. Any two such quorums share an honest region.
func DecisionQuorum(n int) int { return (n+FaultsTolerated(n))/2 + 1 }

// VoteText returns the message that a region signs to vote on the successor to the federation document d, in the
// prepare or the commit phase of a round. The message includes d's digest, so a region that was deceived by a forged
// predecessor cannot cast a vote that counts here.
func (d *Document) VoteText(v Vote) []byte {
	step := "prepare"
	if v.Commit {
		step = "commit"
	}
	return fmt.Appendf(nil, "bizra-document-vote/v1\n%s\nprevious %x\nversion %d\nround %d\n%s %x\n",
		d.Name, d.Digest(), v.Version, v.Round, step, v.Digest)
}

// ReportText returns the message that a region signs for its lock report, which it publishes after adopting the
// federation document d. The report, identified by digest, lists the size and root of each ledger that the region has
// committed to.
func (d *Document) ReportText(digest [32]byte) []byte {
	return fmt.Appendf(nil, "bizra-lock-report/v1\n%s\ndocument %x\n%x\n", d.Name, d.Digest(), digest)
}

// IsReportSigned reports whether list contains exactly one signature: the region's, over the lock report with the given
// digest. That report lists the size and root of each ledger that the region had committed to when it adopted d.
func (d *Document) IsReportSigned(region string, digest [32]byte, list []Endorsement) bool {
	r, ok := d.Region(region)
	if !ok || len(list) != 1 || list[0].Region != region {
		return false
	}
	return ed25519.Verify(r.CosignKey[:], d.ReportText(digest), list[0].Signature[:])
}

// CheckEndorsement verifies a region's signature over its vote for the next federation document, with the cosign key
// that d lists.
func (d *Document) CheckEndorsement(v Vote, e *Endorsement) error {
	r, ok := d.Region(e.Region)
	if !ok {
		return fmt.Errorf("federation document version %d has no region %.63q", d.Version, e.Region)
	}
	if !ed25519.Verify(r.CosignKey[:], d.VoteText(v), e.Signature[:]) {
		return fmt.Errorf("the endorsement from region %s is not signed with its cosign key", e.Region)
	}
	return nil
}

// CheckQuorum checks that a quorum of d's regions has signed v, a vote for the next federation document. The list must
// be sorted by region.
func (d *Document) CheckQuorum(v Vote, list []Endorsement) error {
	if need := DecisionQuorum(len(d.Regions)); len(list) < need {
		return fmt.Errorf("%d regions have endorsed version %d, but %d of %d are required",
			len(list), v.Version, need, len(d.Regions))
	}

	for i := range list {
		// Strict ordering keeps one region from counting twice toward the quorum.
		if i > 0 && strings.Compare(list[i-1].Region, list[i].Region) >= 0 {
			return fmt.Errorf("endorsements must be sorted by region without duplicates: %q comes after %q",
				list[i].Region, list[i-1].Region)
		}
		if err := d.CheckEndorsement(v, &list[i]); err != nil {
			return err
		}
	}

	return nil
}

// CheckDecision verifies that a quorum of d's regions has signed commit votes, in one round, for the next version of
// the federation document.
func (d *Document) CheckDecision(decision *Decision) error {
	if decision.Version != d.Version+1 {
		return fmt.Errorf("the decision is for version %d, but version %d must be followed by version %d",
			decision.Version, d.Version, d.Version+1)
	}
	vote := Vote{Version: decision.Version, Round: decision.Round, Commit: true, Digest: decision.Digest}
	return d.CheckQuorum(vote, decision.Endorsements)
}

// Fields reads or writes the endorsement's JSON fields in canonical order.
func (e *Endorsement) Fields(m *pci.Fields) {
	m.Text("region", &e.Region, nameBytesMax)
	m.Hex("signature", e.Signature[:])
}
