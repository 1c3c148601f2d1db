package certificate

import (
	"cmp"
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// The first certificate after a change of keys needs the votes of mirrors, and an imported mirror needs a verified
// state before it votes. Vouchers break that cycle. "Imported states" in docs/design/safety.md has the argument.

// Basis says under which keys a region has verified the state that it vouches for.
type Basis string

// Values of [Basis], relative to the document that the voucher names.
const (
	// ActiveKeys also applies to a state that the region has replayed from entry 0.
	ActiveKeys Basis = "active"
	// PreviousKeys are those before the last change. The region may have used them after they were retired.
	PreviousKeys Basis = "previous"
)

// Voucher is a region's statement that a checkpoint has the correct state for its entries. It does not say that they
// are certified, and never counts toward a certificate.
type Voucher struct {
	Region    string
	Basis     Basis
	Signature []byte // of [VoucherText], by the region's cosign key
}

// VoucherText returns what a region signs in a [Voucher]. It names a document, so that a region that has missed a
// change of keys cannot vouch under the new ones.
func VoucherText(doc *federation.Document, basis Basis, point *checkpoint.Checkpoint) []byte {
	return fmt.Appendf(nil, "bizra-voucher/v1\n%x\n%s\n%s", doc.Digest(), basis, point.Body())
}

// FetchVouchers requests vouchers for a checkpoint under a version of the federation document. It passes one at a time
// to take, which returns true if it needs no more. They need not be valid.
type FetchVouchers func(version int64, point *checkpoint.Checkpoint, take func(Voucher) (enough bool))

// UnvouchedError means that too few regions vouch for a state. The state may be correct.
type UnvouchedError struct {
	State   checkpoint.StateID
	Regions []string // those that do
}

func (e *UnvouchedError) Error() string {
	return fmt.Sprintf("its state at %d entries is unverified: the keys have changed, and too few regions vouch (%s)",
		e.State.Head.Size, cmp.Or(strings.Join(e.Regions, ", "), "none"))
}

// votingRegion describes a region that verifies a state in order to vote for its ledger.
type votingRegion struct {
	name     string // "" if the client does not vote
	lastVote int64  // version of the document
	ask      FetchVouchers
}

// ForVote tells the client that it verifies the state of a region's mirror. lastVote is the version of the document
// under which that region last voted for the mirrored ledger, or 0.
//
// [Client.Verify] then also accepts a certificate from before the last change of keys, if [Client.VerifyState] accepts
// its checkpoint. Its signatures are ignored, so never report that note as a certificate.
func (c *Client) ForVote(region string, lastVote int64, ask FetchVouchers) {
	c.voter = votingRegion{name: region, lastVote: lastVote, ask: ask}
}

// VerifyState verifies the state of a checkpoint with vouchers under the latest document. [Client.ForVote] must come
// first. The error is an [*UnvouchedError] if more vouchers would help.
func (c *Client) VerifyState(point *checkpoint.Checkpoint) error {
	doc := c.Latest().document
	for _, name := range []string{c.voter.name, point.Region()} {
		if _, isListed := doc.Region(name); !isListed {
			return fmt.Errorf("region %q is not in the federation", name)
		}
	}

	vouched := map[string]Basis{}
	c.voter.ask(doc.Version, point, func(voucher Voucher) bool {
		// The voters of one region can have different bases, and the better one counts.
		if vouched[voucher.Region] != ActiveKeys && voucher.isValid(doc, point) {
			vouched[voucher.Region] = voucher.Basis
		}
		return c.voter.hasEnough(vouched, point, doc)
	})

	if !c.voter.hasEnough(vouched, point, doc) {
		return &UnvouchedError{State: checkpoint.StateIDOf(point), Regions: slices.Sorted(maps.Keys(vouched))}
	}
	return nil
}

func (v Voucher) isValid(doc *federation.Document, point *checkpoint.Checkpoint) bool {
	region, isListed := doc.Region(v.Region)
	if !isListed || (v.Basis != ActiveKeys && v.Basis != PreviousKeys) {
		return false
	}
	return ed25519.Verify(region.CosignKey[:], VoucherText(doc, v.Basis, point), v.Signature)
}

// hasEnough reports whether the vouchers include one of an honest region that retired keys cannot have deceived.
func (r votingRegion) hasEnough(vouched map[string]Basis, point *checkpoint.Checkpoint, doc *federation.Document) bool {
	// A readmitted origin may have abandoned what it sealed beyond the kept entries, and only it can tell.
	origin, _ := doc.Region(point.Region())
	mayBeAbandoned := point.Origin != doc.Origin(origin.Name) && point.Size > origin.Keeps.Entries
	if mayBeAbandoned && vouched[origin.Name] != ActiveKeys {
		return false
	}

	// Fewer than four regions tolerate no Byzantine one, but even there a single voucher is not enough. The exception
	// is a federation's second region before its first vote, because it has nobody else to ask.
	if len(vouched) < 2 {
		own, _ := doc.Region(r.name)
		justAdmitted := own.Generation == doc.KeysSince() && r.lastVote < own.Generation
		return len(doc.Regions) == 2 && justAdmitted && vouched[origin.Name] == ActiveKeys
	}

	active := 0
	for _, name := range doc.RegionNames() {
		if vouched[name] == ActiveKeys {
			active++
		}
	}

	faults := federation.FaultsTolerated(len(doc.Regions))
	if active > faults || vouched[r.name] == ActiveKeys {
		return true
	}

	// The previous keys were safe until a quorum had adopted the active ones. So besides the f Byzantine regions, at
	// most f honest ones were late enough to be deceived.
	return len(vouched) > 2*faults
}
