// Package choose decides which step a region takes towards the next federation document.
//
// In a federation of several regions, operators approve a document and a quorum of the regions then chooses it, in numbered rounds. A region's
// steps are entries of its ledger, so the other regions learn of them by following it. Package fsm refuses a step that could lead to two
// documents of one version; a wrong proposal of this package does no harm.
package choose

import (
	"bytes"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// Federation is what a region's leader knows when it looks for the next step.
type Federation struct {
	Region   string
	Document *federation.Document // in force in the region
	// Choices has each region's part in choosing the next document, as far as its ledger is known here, and this region's own. Regions that go by
	// another version are left out.
	Choices map[string]*fsm.Choice
	// Versions has the version of the document in force in each region whose ledger this node can read.
	Versions map[string]int64
	// Decided is the decision that another region has adopted already, or nil.
	Decided *federation.Decision
	// CheckKept returns an error if a region's ledger, as far as it is known here, does not begin with the entries that a document keeps of it.
	CheckKept func(region string, k federation.Kept) error
	// Text returns the canonical form of a document that an operator has approved, or nil if it is not known here.
	Text func(digest [32]byte) []byte
	// TimedOut says that the region's newest round has taken too long.
	TimedOut bool
}

// Step returns the step that the region can take now, or nil. A step that signs still needs the region's signature; see [Federation.Sign].
func (f *Federation) Step() *fsm.DocumentStep {
	own := f.Choices[f.Region]
	step := func(name string, round int64, digest [32]byte, list []federation.Endorsement) *fsm.DocumentStep {
		return &fsm.DocumentStep{Step: name, Version: f.Document.Version + 1, Round: round, Digest: digest, Endorsements: list}
	}
	if d := f.Decided; d != nil {
		return step(fsm.StepAdopt, d.Round, d.Digest, d.Endorsements)
	}
	if q := f.newest(func(c *fsm.Choice) []fsm.Ballot { return []fsm.Ballot{c.Committed} }); q.round > 0 {
		return step(fsm.StepAdopt, q.round, q.digest, q.signed)
	}
	if b := own.Committed; b.Round > 0 && len(b.Signature) == 0 {
		return step(fsm.StepSignCommit, b.Round, b.Digest, nil)
	}
	if n := len(own.Prepared); n > 0 && len(own.Prepared[n-1].Signature) == 0 {
		return step(fsm.StepSignPrepare, own.Prepared[n-1].Round, own.Prepared[n-1].Digest, nil)
	}
	seen := f.prepared()
	if seen.round >= max(1, own.Round()) && seen.round > own.Committed.Round {
		return step(fsm.StepCommit, seen.round, seen.digest, seen.signed)
	}
	round := f.round()
	if round <= own.Round() {
		return nil
	}
	digest, known := f.preferred(&seen)
	if !known {
		return nil
	}
	s := step(fsm.StepPrepare, round, digest, nil)
	if own.Committed.Round > 0 && own.Committed.Digest != digest {
		s.Seen, s.Endorsements = seen.round, seen.signed
	}
	return s
}

// Sign adds the region's signature to a step that signs. It calls cosignKey only for such a step, because a region without its keys can still adopt
// the document that gives it new ones.
func (f *Federation) Sign(s *fsm.DocumentStep, cosignKey func() (pci.Signer, error)) error {
	if s.Step != fsm.StepSignPrepare && s.Step != fsm.StepSignCommit {
		return nil
	}
	key, err := cosignKey()
	if err != nil {
		return err
	}
	signature, err := key.Sign(f.Document.VoteText(federation.Vote{Version: s.Version, Round: s.Round, Commit: s.Step == fsm.StepSignCommit, Digest: s.Digest}))
	s.Endorsements = []federation.Endorsement{{Region: f.Region, Signature: signature}}
	return err
}

func (f *Federation) needed() int { return federation.DecisionQuorum(len(f.Document.Regions)) }

// quorum is a document that a quorum of regions voted for in one round, which is 0 if there is none.
type quorum struct {
	round  int64
	digest [32]byte
	signed []federation.Endorsement
}

// newest returns the quorum of signed votes in the newest round.
func (f *Federation) newest(votes func(*fsm.Choice) []fsm.Ballot) (newest quorum) {
	type ballot struct {
		round  int64
		digest [32]byte
	}
	by := map[ballot][]federation.Endorsement{}
	for i := range f.Document.Regions { // in the order that endorsements need
		name := f.Document.Regions[i].Name
		c := f.Choices[name]
		if c == nil {
			continue
		}
		for _, v := range votes(c) {
			if len(v.Signature) != 64 {
				continue
			}
			b := ballot{v.Round, v.Digest}
			by[b] = append(by[b], federation.Endorsement{Region: name, Signature: [64]byte(v.Signature)})
			if len(by[b]) == f.needed() && b.round > newest.round {
				newest = quorum{b.round, b.digest, by[b]}
			}
		}
	}
	newest.signed = newest.signed[:min(len(newest.signed), f.needed())]
	return newest
}

// prepared returns the newest quorum that prepared a document, as far as votes or another region's proof show it.
func (f *Federation) prepared() quorum {
	newest := f.newest(func(c *fsm.Choice) []fsm.Ballot { return c.Prepared })
	for i := range f.Document.Regions {
		if c := f.Choices[f.Document.Regions[i].Name]; c != nil && c.Committed.Round > newest.round {
			newest = quorum{c.Committed.Round, c.Committed.Digest, c.Proof}
		}
	}
	return newest
}

// round returns the round in which the region should vote. It is that of enough others that one of them must be honest, or the next one if the
// region's own has taken too long. A region that is ahead of a quorum waits for the others.
func (f *Federation) round() int64 {
	var rounds []int64
	for _, c := range f.Choices {
		rounds = append(rounds, c.Round())
	}
	slices.Sort(rounds)
	slices.Reverse(rounds)
	round := max(1, f.Choices[f.Region].Round())
	if honest := federation.FaultsTolerated(len(f.Document.Regions)); honest < len(rounds) {
		round = max(round, rounds[honest])
	}
	if own := f.Choices[f.Region].Round(); f.TimedOut && len(rounds) >= f.needed() && rounds[f.needed()-1] >= own {
		round = max(round, own+1)
	}
	return round
}

// preferred returns the document to vote for: the one that a quorum prepared last. If there is none, it is the approved document with the smallest digest.
func (f *Federation) preferred(seen *quorum) (digest [32]byte, known bool) {
	if seen.round > 0 { // at least as new as what this region is bound to
		return seen.digest, true
	}
	for _, p := range f.Proposals() {
		if p.Document != nil && p.Refused == "" && len(p.Waits) == 0 && (!known || bytes.Compare(p.Digest[:], digest[:]) < 0) {
			digest, known = p.Digest, true
		}
	}
	return digest, known
}

// Proposal is a document that operators have approved.
type Proposal struct {
	Digest   [32]byte
	Document *federation.Document // nil if too few regions approve it, its text is not known here, or it cannot follow
	Approved []string             // regions, sorted
	Needed   int                  // regions that must approve it
	// Waits says whose approval is missing: regions that the document changes, or any others. It is empty when the regions can choose the
	// document.
	Waits []string
	// Refused says why this region does not vote for the document although it could follow; "" if it may.
	Refused string
}

// Proposals returns the documents that operators have approved, sorted by digest.
func (f *Federation) Proposals() []Proposal {
	var list []Proposal
	for i := range f.Document.Regions {
		name := f.Document.Regions[i].Name
		c := f.Choices[name]
		if c == nil {
			continue
		}
		for _, digest := range c.Approved(&f.Document.Regions[i]) {
			at, found := slices.BinarySearchFunc(list, digest, func(p Proposal, d [32]byte) int { return bytes.Compare(p.Digest[:], d[:]) })
			if !found {
				list = slices.Insert(list, at, Proposal{Digest: digest, Needed: f.needed()})
			}
			list[at].Approved = append(list[at].Approved, name)
		}
	}
	for i := range list {
		f.complete(&list[i])
	}
	return list
}

// complete finds out what a proposal waits for.
func (f *Federation) complete(p *Proposal) {
	var text []byte
	if len(p.Approved) >= p.Needed { // otherwise, one region could make this one read any number of long documents
		text = f.Text(p.Digest)
	}
	var changed []string
	if text != nil {
		next, err := federation.Parse(text)
		if err == nil && f.Document.CheckSuccessor(next) == nil {
			p.Document = next
			changed = f.Document.ChangedRegions(next)
			if err := f.checkKept(next); err != nil {
				p.Refused = err.Error()
			}
		}
	}
	for i := range f.Document.Regions {
		name := f.Document.Regions[i].Name
		missing := !slices.Contains(p.Approved, name)
		if missing && (slices.Contains(changed, name) || len(p.Approved) < p.Needed || p.Document == nil) {
			p.Waits = append(p.Waits, name)
		}
	}
}

// checkKept returns an error if a region that begins a generation with the document keeps entries that are not those of its ledger.
func (f *Federation) checkKept(next *federation.Document) error {
	for i := range next.Regions {
		r := &next.Regions[i]
		if r.Generation == next.Version && r.Keeps.Entries > 0 {
			if err := f.CheckKept(r.Name, r.Keeps); err != nil {
				return err
			}
		}
	}
	return nil
}
