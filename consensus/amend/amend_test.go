package amend_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// voteSimulation is a federation in which the honest regions run the real state machine, while the Byzantine ones show
// each of them arbitrary votes.
type voteSimulation struct {
	t         *testing.T
	rand      *rand.Rand
	fed       *fsmtest.Federation
	next      []*fsmtest.Federation // competing documents
	honest    map[string]*testregion.Region
	byzantine []string
	history   map[string][]*documents.Choice // of the honest regions, the oldest first
	signers   map[string]*fsmtest.Sender
}

func newVoteSimulation(t *testing.T, r *rand.Rand, regions int) *voteSimulation {
	w := &voteSimulation{
		t:       t,
		rand:    r,
		fed:     fsmtest.New(regions, 1),
		honest:  map[string]*testregion.Region{},
		history: map[string][]*documents.Choice{},
		signers: map[string]*fsmtest.Sender{},
	}

	for _, least := range []float64{0.96, 0.97, 0.98} {
		w.next = append(w.next, w.fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = least }))
	}

	names := fsmtest.RegionNames(regions)
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	faults := r.IntN(federation.FaultsTolerated(regions) + 1)
	w.byzantine = names[:faults]
	for _, name := range names[faults:] {
		w.honest[name], w.signers[name] = testregion.New(t, w.fed, name), w.fed.Operator(name, testregion.GenesisMillis)
		w.recordChoice(name)
	}
	return w
}

func (w *voteSimulation) honestNames() []string {
	var names []string
	for _, name := range fsmtest.RegionNames(len(w.fed.Document.Regions)) {
		if w.honest[name] != nil {
			names = append(names, name)
		}
	}
	return names
}

func (w *voteSimulation) recordChoice(name string) {
	v, err := w.honest[name].Machine.View()
	if err != nil {
		w.t.Fatal(err)
	}
	defer v.Close()
	c, err := v.Documents().Choice()
	if err != nil {
		w.t.Fatal(err)
	}
	w.history[name] = append(w.history[name], c)
}

func (w *voteSimulation) approve(name string, next *fsmtest.Federation) {
	r := w.honest[name]
	data := next.Adopts()
	data["region"] = name
	proof := w.signers[name].Sign(action.FederationApprove, data, "")
	if rec := r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !rec.Accepted() && !rec.Repeated {
		w.t.Fatalf("approval: %v %s", rec.Code, rec.Message())
	}
	w.recordChoice(name)
}

// byzantineChoice returns random votes of a Byzantine region: at most one prepare in each round, and a commit only with
// the signatures of a quorum. Every mirror of its ledger enforces those two rules.
func (w *voteSimulation) byzantineChoice(name string) *documents.Choice {
	c := &documents.Choice{}
	for _, next := range w.next {
		c.Approvals = append(c.Approvals, documents.Approval{
			Operator: w.fed.Operators[name].Public(),
			Digest:   next.Document.Digest(),
		})
	}

	draw := func() federation.Vote {
		return federation.Vote{
			Version: 2,
			Round:   w.rand.Int64N(6) + 1,
			Digest:  w.next[w.rand.IntN(len(w.next))].Document.Digest(),
		}
	}

	for round := range int64(6) { // at most one vote in each
		if v := draw(); w.rand.IntN(2) == 0 {
			v.Round = round + 1
			c.Prepared = append(c.Prepared, w.signBallot(name, v))
		}
	}

	for range 20 {
		v := draw()
		if c.Proof = w.prepareQuorum(v); c.Proof != nil {
			v.Commit = true
			c.Committed = w.signBallot(name, v)
			break
		}
	}

	return c
}

func (w *voteSimulation) signBallot(name string, v federation.Vote) documents.Ballot {
	signature := fsmtest.Sign(w.fed.Cosign[name], w.fed.Document.VoteText(v))
	return documents.Ballot{Round: v.Round, Digest: v.Digest, Signature: signature[:]}
}

// prepareQuorum returns the signatures of a quorum, the Byzantine regions among them, that prepared a document. It
// returns nil if there are too few.
func (w *voteSimulation) prepareQuorum(v federation.Vote) (list []federation.Endorsement) {
	for _, name := range fsmtest.RegionNames(len(w.fed.Document.Regions)) {
		prepared := slices.Contains(w.byzantine, name)
		for _, c := range w.history[name] {
			prepared = prepared || slices.ContainsFunc(c.Prepared, func(b documents.Ballot) bool {
				return b.Round == v.Round && b.Digest == v.Digest && len(b.Signature) > 0
			})
		}
		if prepared {
			list = append(list, federation.Endorsement{Region: name, Signature: [64]byte(w.signBallot(name, v).Signature)})
		}
	}

	if len(list) < federation.DecisionQuorum(len(w.fed.Document.Regions)) {
		return nil
	}
	return list
}

// takeStep lets an honest region take its next step. With stale, it sees a random earlier state of each other region.
func (w *voteSimulation) takeStep(name string, timedOut, stale bool) {
	r := w.honest[name]
	if r.Machine.ActiveDocument().Version > 1 {
		return
	}

	f := &amend.Federation{
		Region:   name,
		Document: w.fed.Document,
		Choices:  map[string]*documents.Choice{},
		Text:     w.canonicalDocument,
		TimedOut: timedOut,
	}

	for _, other := range w.honestNames() {
		all := w.history[other]
		if w.honest[other].Machine.ActiveDocument().Version > 1 {
			if !stale {
				f.Decided = w.decisionOf(other)
			}
			all = all[:len(all)-1] // without the empty one after the adoption
		}

		at := len(all) - 1
		if stale && other != name {
			at = w.rand.IntN(len(all))
		}
		f.Choices[other] = all[at]
	}

	for _, liar := range w.byzantine {
		if stale || w.rand.IntN(2) == 0 {
			f.Choices[liar] = w.byzantineChoice(liar)
		}
	}

	s := cmp.Or(f.AdoptStep(), f.VoteStep())
	if s == nil {
		return
	}

	var document []byte
	f.Sign(s, func() (pci.Signer, error) { return w.fed.Cosign[name], nil })
	if s.Step == entry.StepAdopt || s.Step == entry.StepPrepare {
		document = w.canonicalDocument(s.Digest)
	}

	size := r.Machine.Size()
	r.Apply(fsm.EncodeDocumentStep(r.Now, s, document))
	if r.Machine.Size() == size {
		w.t.Fatalf("region %s: the state machine refuses %+v", name, s)
	}
	w.recordChoice(name)
}

func (w *voteSimulation) decisionOf(name string) *federation.Decision {
	v, err := w.honest[name].Machine.View()
	if err != nil {
		w.t.Fatal(err)
	}
	defer v.Close()
	d, err := v.Documents().DecisionOf(2)
	if err != nil {
		w.t.Fatal(err)
	}
	return d
}

func (w *voteSimulation) canonicalDocument(digest [32]byte) []byte {
	for _, next := range w.next {
		if next.Document.Digest() == digest {
			return next.Document.Canonical()
		}
	}
	return nil
}

// adoptedDocuments returns the digests of the documents that honest regions have adopted, and how many regions have.
func (w *voteSimulation) adoptedDocuments() (digests [][32]byte, regions int) {
	for _, name := range w.honestNames() {
		if d := w.honest[name].Machine.ActiveDocument(); d.Version == 2 {
			digests = append(digests, d.Digest())
		}
	}
	regions = len(digests)
	slices.SortFunc(digests, func(a, b [32]byte) int { return slices.Compare(a[:], b[:]) })
	return slices.Compact(digests), regions
}

// TestVoting_AgreesOnOneDocument: whatever Byzantine regions show, however old what a region knows of the others is,
// and whenever it gives up on a round, no two honest regions adopt different documents. Once everybody knows the latest
// steps, all of them adopt one.
func TestVoting_AgreesOnOneDocument(t *testing.T) {
	for seed := range uint64(25) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 21))
			w := newVoteSimulation(t, r, 2+r.IntN(6))
			names := w.honestNames()
			for range 120 {
				name := names[r.IntN(len(names))]
				if r.IntN(12) == 0 && w.honest[name].Machine.ActiveDocument().Version == 1 {
					w.approve(name, w.next[r.IntN(len(w.next))])
				} else {
					w.takeStep(name, r.IntN(4) == 0, true)
				}
			}

			if digests, _ := w.adoptedDocuments(); len(digests) > 1 {
				t.Fatalf("seed %d: honest regions have adopted %d documents", seed, len(digests))
			}

			for _, name := range names {
				if w.honest[name].Machine.ActiveDocument().Version == 1 {
					w.approve(name, w.next[0])
				}
			}

			w.byzantine = nil
			for turn := range 100 {
				for _, name := range names {
					w.takeStep(name, turn%10 == 9, false)
				}
			}

			if digests, regions := w.adoptedDocuments(); len(digests) != 1 || regions < len(names) {
				t.Fatalf("seed %d: %d of %d honest regions have adopted %d documents",
					seed, regions, len(names), len(digests))
			}
		})
	}
}

// TestVoting_DoesNotReadProposalsWithoutQuorum: reading a proposed document takes time, and one region can propose any
// number of them.
func TestVoting_DoesNotReadProposalsWithoutQuorum(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := &documents.Choice{}
	for i := range 16 {
		c.Approvals = append(c.Approvals, documents.Approval{Operator: [32]byte{byte(i)}, Digest: [32]byte{byte(i)}})
	}

	names, read := fsmtest.RegionNames(4), 0
	f := &amend.Federation{
		Region: names[0], Document: fed.Document, Choices: map[string]*documents.Choice{names[0]: {}, names[1]: c},
		Text: func([32]byte) []byte { read++; return nil },
	}
	if s := f.VoteStep(); s != nil || read > 0 {
		t.Errorf("16 documents that one region proposed lead to the step %+v, and %d were read", s, read)
	}
	if list := f.Proposals(); len(list) != 16 || len(list[0].MissingApprovals) != 3 {
		t.Errorf("the proposals are %+v, want 16 that wait for three regions each", list)
	}
}

// TestVoting_RefusesReadmissionWithoutProof: a region does not vote for a document that keeps other entries of a
// readmitted region than it has mirrored, even if all regions approve the document, the readmitted one among them.
func TestVoting_RefusesReadmissionWithoutProof(t *testing.T) {
	fed := fsmtest.New(4, 1)
	next := fed.Next(func(d *federation.Document) {
		r := &d.Regions[3]
		r.Generation, r.Keeps = d.Version, federation.LedgerPrefix{Entries: 7}
		r.LogKey, r.CosignKey = fsmtest.Key("returns").Public(), fsmtest.Key("votes again").Public()
	}).Document

	names := fsmtest.RegionNames(4)
	for _, approved := range []int{3, 4} {
		for _, differs := range []error{nil, errors.New("the mirror has other entries")} {
			f := &amend.Federation{
				Region:    names[0],
				Document:  fed.Document,
				Choices:   map[string]*documents.Choice{},
				Text:      func([32]byte) []byte { return next.Canonical() },
				ProveKept: func(string, federation.LedgerPrefix) (tlog.TreeProof, error) { return nil, differs },
				LockOn:    func(string) (checkpoint.TreeHead, error) { return checkpoint.TreeHead{Size: 7}, nil },
			}

			for i, name := range names {
				f.Choices[name] = &documents.Choice{}
				if i < approved {
					f.Choices[name].Approvals = []documents.Approval{
						{Operator: fed.Operators[name].Public(), Digest: next.Digest()},
					}
				}
			}

			if s := f.VoteStep(); (s == nil) != (differs != nil) {
				t.Errorf("%d of 4 approve, and the comparison says %v: the step is %+v", approved, differs, s)
			}
			if p := f.Proposals()[0]; (p.Refused != "") != (differs != nil) {
				t.Errorf("the proposal is %+v, where the comparison says %v", p, differs)
			}
		}
	}
}
