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
// state before it votes. Vouchers break that cycle. "Imported states" in docs/spec/safety.md has the argument.

// Basis identifies the keys under which a region verified the state that it vouches for.
type Basis string

// Values of [Basis], relative to the document that the voucher references.
const (
	// ActiveKeys also applies to a state that the region has replayed from entry 0.
	ActiveKeys Basis = "active"
	// PreviousKeys refers to the keys before the last change. The region may have used them after they were retired.
	PreviousKeys Basis = "previous"
)

// Voucher is a region's statement that a checkpoint has the correct state for its entries. It does not assert that the
// entries are certified, and never counts toward a certificate.
type Voucher struct {
	Region    string
	Basis     Basis
	Signature []byte // signature of [VoucherText] by the region's cosign key
}

// VoucherText returns the message that a region signs in a [Voucher], its statement that a checkpoint has the correct
// state. basis says whether it verified that under the active or the previous keys. The message includes the federation
// document's digest, so a region that missed a key change cannot vouch under the new keys.
func VoucherText(doc *federation.Document, basis Basis, point *checkpoint.Checkpoint) []byte {
	return fmt.Appendf(nil, "bizra-voucher/v1\n%x\n%s\n%s", doc.Digest(), basis, point.Body())
}

// FetchVouchers requests vouchers for a checkpoint under the given version of the federation document. It passes them
// one at a time to take, which returns true once it has enough. The vouchers may be invalid.
type FetchVouchers func(version int64, point *checkpoint.Checkpoint, take func(Voucher) (enough bool))

// UnvouchedError indicates that too few regions vouched for a state. The state may still be correct.
type UnvouchedError struct {
	State   checkpoint.StateID
	Regions []string // regions that vouched
}

func (e *UnvouchedError) Error() string {
	return fmt.Sprintf("its state at %d entries is unverified: the keys have changed, "+
		"and too few regions vouch for it (%s)",
		e.State.Head.Size, cmp.Or(strings.Join(e.Regions, ", "), "none"))
}

// votingRegion describes a region that verifies a state in order to vote for its ledger.
type votingRegion struct {
	name            string // "" if the client does not vote
	lastVoteVersion int64  // version of the document under which it last voted for that ledger, or 0
	fetchVouchers   FetchVouchers
}

// ForVote configures the client for a region that must verify the state of its mirror before it votes by cosigning that
// ledger's checkpoints. lastVote is the version of the federation document under which it last did so, or 0. fetch asks
// the regions to confirm a state.
//
// [Client.Verify] then also accepts a certificate that predates the last key change, provided that [Client.VerifyState]
// accepts its checkpoint. The signatures on such a note are ignored, so it must never be reported as a certificate.
func (c *Client) ForVote(region string, lastVote int64, fetch FetchVouchers) {
	c.votingRegion = votingRegion{name: region, lastVoteVersion: lastVote, fetchVouchers: fetch}
}

// VerifyState verifies a checkpoint's state with vouchers under the latest federation document. [Client.ForVote] must
// be called first. It returns an [*UnvouchedError] if verification could succeed with more vouchers.
func (c *Client) VerifyState(point *checkpoint.Checkpoint) error {
	doc := c.Latest().document
	for _, name := range []string{c.votingRegion.name, point.Region()} {
		if _, isListed := doc.Region(name); !isListed {
			return fmt.Errorf("region %q is not in the federation", name)
		}
	}

	vouched := map[string]Basis{}
	c.votingRegion.fetchVouchers(doc.Version, point, func(voucher Voucher) bool {
		// The voters of one region may have verified the state under different keys, the active or the previous ones.
		// Keep ActiveKeys, which is the stronger basis. Returning true stops the fetch.
		if vouched[voucher.Region] != ActiveKeys && voucher.isValid(doc, point) {
			vouched[voucher.Region] = voucher.Basis
		}
		return c.votingRegion.hasEnoughVouchers(vouched, point, doc)
	})

	if !c.votingRegion.hasEnoughVouchers(vouched, point, doc) {
		return &UnvouchedError{State: checkpoint.StateIDOf(point), Regions: slices.Sorted(maps.Keys(vouched))}
	}
	return nil
}

// isValid reports whether the voucher is signed for this checkpoint with the cosign key that the federation document
// lists for that region. Its basis must say that the region verified the state under the active or the previous keys.
func (v Voucher) isValid(doc *federation.Document, point *checkpoint.Checkpoint) bool {
	region, isListed := doc.Region(v.Region)
	if !isListed || (v.Basis != ActiveKeys && v.Basis != PreviousKeys) {
		return false
	}
	return ed25519.Verify(region.CosignKey[:], VoucherText(doc, v.Basis, point), v.Signature)
}

// hasEnoughVouchers reports whether enough regions have signed that a checkpoint's state is correct. One of them must
// be honest, and not deceived by a certificate forged with retired keys. vouched says for each of them whether it
// verified the state under the active or the previous keys. Up to f regions may be Byzantine. See "Imported states" in
// docs/spec/safety.md for the thresholds.
func (r votingRegion) hasEnoughVouchers(
	vouched map[string]Basis, point *checkpoint.Checkpoint, doc *federation.Document,
) bool {
	// The ledger's own region, the origin, may have been recovered since this checkpoint, and have dropped the entries
	// after the prefix that it keeps. Only the origin knows, so its own voucher is required for those.
	origin, _ := doc.Region(point.Region())
	mayBeAbandoned := point.OriginLine != doc.OriginLine(origin.Name) && point.Size > origin.Keeps.Entries
	if mayBeAbandoned && vouched[origin.Name] != ActiveKeys {
		return false
	}

	// Fewer than four regions tolerate no Byzantine fault, but even then a single voucher is not enough. The exception
	// is a federation's second region before its first vote, because it has no other region to query.
	if len(vouched) < 2 {
		own, _ := doc.Region(r.name)
		justAdmitted := own.Generation == doc.KeysSince() && r.lastVoteVersion < own.Generation
		return len(doc.Regions) == 2 && justAdmitted && vouched[origin.Name] == ActiveKeys
	}

	active := 0
	for _, name := range doc.RegionNames() {
		if vouched[name] == ActiveKeys {
			active++
		}
	}

	// One of f+1 regions is honest. This region trusts itself, so its own voucher under the active keys is as good as
	// f+1.
	faults := federation.FaultsTolerated(len(doc.Regions))
	if active > faults || vouched[r.name] == ActiveKeys {
		return true
	}

	// The previous keys were safe until a quorum had adopted the active ones. So besides the f Byzantine regions, at
	// most f honest ones were late enough to be deceived.
	return len(vouched) > 2*faults
}
