// Package amend coordinates changes to the federation document across regions.
//
// Operators approve a document, and the regions then agree on it with a two-phase BFT protocol like Tendermint's,
// without a proposer. In each round, a region prepares one document. When it sees a quorum of prepares, it commits to
// that document and is locked on it. A quorum of commits decides. Votes are entries of the region's ledger, so the
// others learn of them by following it.
//
// [Federation.AdoptStep] and [Federation.VoteStep] are pure functions that pick the next step. A wrong choice affects
// only liveness, because package fsm enforces the rules. [Driver] runs them on the leader. After each change, it also
// takes over the other regions' locks on checkpoints.
//
// The origin is the region whose ledger a checkpoint describes. A region's lock on an origin is the size and root that
// all its future cosignatures of that ledger must extend. A mirror is this node's copy of another region's ledger.
package amend

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Federation is what a region's leader knows about the votes on the next document.
type Federation struct {
	Region   string               // the leader's own
	Document *federation.Document // active in that region
	// Choices holds the votes that this node knows, by region. It includes only regions whose active document is the
	// same as this one's.
	Choices map[string]*documents.Choice
	// Versions holds the version of the active document in each region whose ledger this node can read.
	Versions map[string]int64
	// Decided is the decision that another region has adopted already, or nil.
	Decided *federation.Decision
	// ProveKept is [Ledgers.ProveKept].
	ProveKept func(origin string, keeps federation.LedgerPrefix) (tlog.TreeProof, error)
	// LockOn returns the region's lock on an origin.
	LockOn func(origin string) (checkpoint.TreeHead, error)
	// Text returns the canonical form of a proposed document, or nil if it is not known here.
	Text func(digest [32]byte) []byte
	// TimedOut is true if the region's latest round has taken too long.
	TimedOut bool
}

// AdoptStep returns the step with which this region adopts the next federation document, or nil if this node knows of
// no decision. A decision is a quorum of signed commits in one round, which another region may have adopted already.
func (f *Federation) AdoptStep() *entry.DocumentStep {
	if d := f.Decided; d != nil {
		return f.newStep(entry.StepAdopt, d.Round, d.Digest, d.Endorsements)
	}

	committed := func(c *documents.Choice) []documents.Ballot { return []documents.Ballot{c.Committed} }
	if q := f.latestQuorum(committed); q.round > 0 {
		return f.newStep(entry.StepAdopt, q.round, q.digest, q.signatures)
	}
	return nil
}

// VoteStep returns the region's next step in the regions' vote on the next federation document, or nil if it must wait.
// As in Tendermint, a region prepares a document in a round, and commits to it once a quorum has prepared it. A step
// that signs still needs the region's signature; see [Federation.Sign].
//
// Each vote takes two steps: the first records it, and the second adds the signature. So the region signs only what its
// Raft cluster has committed.
func (f *Federation) VoteStep() *entry.DocumentStep {
	own := f.Choices[f.Region] // this region's votes so far

	// Sign a vote that is recorded but not signed yet.
	if b := own.Committed; b.Round > 0 && len(b.Signature) == 0 {
		return f.newStep(entry.StepSignCommit, b.Round, b.Digest, nil)
	}
	if n := len(own.Prepared); n > 0 && len(own.Prepared[n-1].Signature) == 0 {
		return f.newStep(entry.StepSignPrepare, own.Prepared[n-1].Round, own.Prepared[n-1].Digest, nil)
	}

	// Commit to the document that a quorum prepared last, unless the region has voted in a later round.
	prepared := f.latestPrepareQuorum()
	if prepared.round >= own.Round() && prepared.round > own.Committed.Round {
		return f.newStep(entry.StepCommit, prepared.round, prepared.digest, prepared.signatures)
	}

	// Prepare a document in a new round.
	round := f.currentRound()
	if round <= own.Round() {
		return nil
	}

	digest, ok := f.documentToPrepare(&prepared)
	if !ok {
		return nil
	}

	// Attach the quorum that prepared this document earlier, if any, and its round. A region that has committed to
	// another document may switch only with such a quorum. It also spares the region the checks for a document that
	// readmits a recovered region.
	s := f.newStep(entry.StepPrepare, round, digest, prepared.signatures)
	s.Seen = prepared.round
	return s
}

// StepPayload returns what [fsm.EncodeDocumentStep] needs besides a step of [Federation.VoteStep]: the proposed
// federation document and, if that readmits a recovered region, the consistency proof for the entries that it keeps.
// Only a prepare vote needs them, and not if it cites the round of an earlier quorum for that document (s.Seen).
func (f *Federation) StepPayload(s *entry.DocumentStep) (document []byte, proof tlog.TreeProof, err error) {
	if s.Step != entry.StepPrepare || s.Seen > 0 {
		return nil, nil, nil
	}

	document = f.Text(s.Digest)
	next, err := federation.Parse(document)
	if err != nil {
		return nil, nil, err
	}

	proof, err = f.proveReadmission(next)
	return document, proof, err
}

// newStep returns a step in the vote on the next version of the federation document. endorsements are the regions'
// signatures that justify it.
func (f *Federation) newStep(
	name string, round int64, digest [32]byte, endorsements []federation.Endorsement,
) *entry.DocumentStep {
	return &entry.DocumentStep{
		Step:         name,
		Version:      f.Document.Version + 1,
		Round:        round,
		Digest:       digest,
		Endorsements: endorsements,
	}
}

// Sign adds the region's signature to s, if that is a step that signs a prepare or commit vote on the next federation
// document. It calls cosignKey only for such a step, because a region that has lost its keys can still adopt the
// document that gives it new ones.
func (f *Federation) Sign(s *entry.DocumentStep, cosignKey func() (pci.Signer, error)) error {
	if s.Step != entry.StepSignPrepare && s.Step != entry.StepSignCommit {
		return nil
	}

	key, err := cosignKey()
	if err != nil {
		return err
	}

	signature, err := key.Sign(f.Document.VoteText(federation.Vote{
		Version: s.Version,
		Round:   s.Round,
		Commit:  s.Step == entry.StepSignCommit,
		Digest:  s.Digest,
	}))

	s.Endorsements = []federation.Endorsement{{Region: f.Region, Signature: signature}}
	return err
}

// quorumSize returns how many regions must vote for a document in one round.
func (f *Federation) quorumSize() int { return federation.DecisionQuorum(len(f.Document.Regions)) }

// quorum holds the signed votes of a quorum for one document in one round. round is 0 if there is no quorum.
type quorum struct {
	round      int64
	digest     [32]byte
	signatures []federation.Endorsement
}

// latestQuorum returns the quorum with the highest round among the regions' known signed votes on the next federation
// document, or the zero value if there is none. votes selects either a region's prepares or its commit.
func (f *Federation) latestQuorum(votes func(*documents.Choice) []documents.Ballot) (latest quorum) {
	type ballot struct {
		round  int64
		digest [32]byte
	}
	signatures := map[ballot][]federation.Endorsement{}
	for _, name := range f.Document.RegionNames() { // endorsements must be in this order
		c := f.Choices[name]
		if c == nil {
			continue
		}

		for _, v := range votes(c) {
			if len(v.Signature) != 64 { // not signed yet
				continue
			}

			b := ballot{v.Round, v.Digest}
			signatures[b] = append(signatures[b], federation.Endorsement{
				Region:    name,
				Signature: [64]byte(v.Signature),
			})
			if len(signatures[b]) == f.quorumSize() && b.round > latest.round {
				latest = quorum{b.round, b.digest, signatures[b]}
			}
		}
	}

	return latest
}

// latestPrepareQuorum returns the quorum of prepare votes on the next federation document with the highest round, or
// the zero value if there is none.
func (f *Federation) latestPrepareQuorum() quorum {
	latest := f.latestQuorum(func(c *documents.Choice) []documents.Ballot { return c.Prepared })

	// Each commit records the quorum of prepares that justified it, so count those too. This node may not have seen all
	// their votes, because a Byzantine region may show its vote to only one region.
	for _, name := range f.Document.RegionNames() {
		if c := f.Choices[name]; c != nil && c.Committed.Round > latest.round {
			latest = quorum{c.Committed.Round, c.Committed.Digest, c.Proof}
		}
	}
	return latest
}

// currentRound returns the round in which the region should vote on the next federation document: its own latest round
// and at least 1, or a later one if enough regions are ahead or its round has timed out.
func (f *Federation) currentRound() int64 {
	var rounds []int64 // of all regions, highest first
	for _, c := range f.Choices {
		rounds = append(rounds, c.Round())
	}
	slices.Sort(rounds)
	slices.Reverse(rounds)
	reachedBy := func(regions int, round int64) bool { return regions <= len(rounds) && rounds[regions-1] >= round }

	own := f.Choices[f.Region].Round()
	round := max(1, own)

	// Skip to the highest round that f+1 regions have reached. One of them is honest, so Byzantine regions alone cannot
	// raise the round.
	if faults := federation.FaultsTolerated(len(f.Document.Regions)); reachedBy(faults+1, round) {
		round = rounds[faults]
	}

	// After a timeout, go to the next round. A region that is ahead of a quorum waits, or the others might never catch
	// up.
	if f.TimedOut && reachedBy(f.quorumSize(), own) {
		round = max(round, own+1)
	}
	return round
}

// documentToPrepare returns the digest of the federation document that this region should vote for in a new round. That
// is the one that a quorum prepared last, because regions may have committed to it, and then prepare no other. If there
// is none, it is the document with the smallest digest that has all operator approvals, so that all regions pick the
// same one.
func (f *Federation) documentToPrepare(prepared *quorum) (digest [32]byte, ok bool) {
	if prepared.round > 0 {
		return prepared.digest, true
	}
	for _, p := range f.Proposals() { // sorted by digest
		if p.Document != nil && p.Refused == "" && len(p.MissingApprovals) == 0 {
			return p.Digest, true
		}
	}
	return digest, false
}

// Proposal is a document that operators have approved.
type Proposal struct {
	Digest [32]byte
	// Document is nil if too few regions approve it, if its content is not known here, or if it is not a valid next
	// version.
	Document *federation.Document
	Approved []string // regions, sorted
	Needed   int      // regions that must approve it
	// MissingApprovals lists the regions whose approval is still needed. Voting can begin when it is empty. At first it
	// has all regions that have not approved. Once a quorum approves a valid document, only those remain whose own
	// section the document changes.
	MissingApprovals []string
	// Refused says why this region does not vote for a valid document, or is "".
	Refused string
}

// Proposals returns the candidates for the next federation document that the operators of any region have approved,
// sorted by digest.
func (f *Federation) Proposals() []Proposal {
	var list []Proposal
	for i := range f.Document.Regions {
		name := f.Document.Regions[i].Name
		c := f.Choices[name]
		if c == nil {
			continue
		}

		for _, digest := range c.Approved(&f.Document.Regions[i]) {
			at, found := slices.BinarySearchFunc(list, digest, func(p Proposal, d [32]byte) int {
				return bytes.Compare(p.Digest[:], d[:])
			})
			if !found {
				list = slices.Insert(list, at, Proposal{Digest: digest, Needed: f.quorumSize()})
			}
			list[at].Approved = append(list[at].Approved, name)
		}
	}

	for i := range list {
		f.evaluateProposal(&list[i])
	}
	return list
}

// evaluateProposal completes a proposal for the next federation document, after the regions that approve it are
// collected. It sets Document if the proposal is a valid next version, Refused if this region cannot vote for it, and
// MissingApprovals.
func (f *Federation) evaluateProposal(proposal *Proposal) {
	var canonical []byte

	// Read the document only if a quorum approves it. Otherwise, one region could make this node read any number of
	// large documents.
	if len(proposal.Approved) >= proposal.Needed {
		canonical = f.Text(proposal.Digest)
	}

	var changed []string
	if canonical != nil {
		next, err := federation.Parse(canonical)
		if err == nil && f.Document.CheckSuccessor(next) == nil {
			proposal.Document = next
			changed = f.Document.ChangedRegions(next)

			// A document that readmits a recovered region must agree with what this region has cosigned for it.
			if _, err := f.proveReadmission(next); err != nil {
				proposal.Refused = err.Error()
			}
		}
	}

	// Once a quorum approves a valid document, only the regions whose own section it changes must still approve.
	validWithQuorum := len(proposal.Approved) >= proposal.Needed && proposal.Document != nil
	for i := range f.Document.Regions {
		name := f.Document.Regions[i].Name
		needed := !validWithQuorum || slices.Contains(changed, name)
		if needed && !slices.Contains(proposal.Approved, name) {
			proposal.MissingApprovals = append(proposal.MissingApprovals, name)
		}
	}
}

// proveReadmission checks whether this region may vote for next, if that federation document readmits a region after a
// recovery. The origin, as that region is called, keeps a prefix of its old ledger. proveReadmission returns the
// consistency proof between that prefix and this region's lock. It returns nil if next readmits none.
func (f *Federation) proveReadmission(next *federation.Document) (tlog.TreeProof, error) {
	origin := next.Readmitted()
	if origin == nil {
		return nil, nil
	}

	proof, err1 := f.ProveKept(origin.Name, origin.Keeps)
	lock, err2 := f.LockOn(origin.Name)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	// If the origin drops entries that this region has cosigned, this region's operators must have accepted that loss;
	// see invariant 5 of docs/spec/safety.md.
	own, _ := f.Document.Region(f.Region)
	if !f.Choices[f.Region].AcceptsLoss(own, next, lock.Size) {
		return nil, fmt.Errorf("it may drop the entries %d to %d of region %s, which this region has voted for, and "+
			"its operators have not accepted that loss: review it with `bizra federation approve %.4x`",
			origin.Keeps.Entries, lock.Size-1, origin.Name, next.Digest())
	}
	return proof, nil
}
