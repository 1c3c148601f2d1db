// Package testregion runs the state machine of one region in memory. It has the keys of the other regions, so that
// tests can create real ledgers, certificates and bundles. Only tests import it.
package testregion

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// GenesisMillis is the log time of the genesis entry: 2026-03-02T12:00:00Z.
const GenesisMillis = 1_772_452_800_000

// CosignSeconds is the time of the other regions' cosignatures, in Unix seconds.
const CosignSeconds = 1_772_452_801

// Region is a bootstrapped region.
type Region struct {
	Fed     *fsmtest.Federation
	Name    string
	Machine *fsm.Machine
	Store   store.Store
	Now     int64 // the leader's clock, Unix milliseconds

	t        testing.TB
	operator *fsmtest.Sender
	index    uint64
}

// New creates a region of a federation.
func New(t testing.TB, fed *fsmtest.Federation, name string) *Region {
	t.Helper()
	return NewAt(t, fed, name, GenesisMillis)
}

// NewAt is [New] with another time of the genesis entry.
func NewAt(t testing.TB, fed *fsmtest.Federation, name string, nowMillis int64) *Region {
	t.Helper()
	st := store.NewMemory(fsm.Series()...)
	m, err := fsm.Open(st, fsm.Config{Region: name})
	must(t, err)
	t.Cleanup(func() { _ = m.Close() })
	r := &Region{
		Fed: fed, Name: name, Machine: m, Store: st, Now: nowMillis, t: t, operator: fed.Operator(name, nowMillis),
	}
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	return r
}

// Apply applies a Raft command.
func (r *Region) Apply(data []byte) fsm.Result {
	r.t.Helper()
	r.index++
	results, err := r.Machine.Apply([]fsm.Command{{Index: r.index, Term: 1, Data: data}})
	must(r.t, err)
	return results[0]
}

// Submit applies proofs, with the analyses that a leader would make without their attachments.
func (r *Region) Submit(proofs ...*pci.Envelope) []fsm.Receipt {
	r.t.Helper()
	var canonical [][]byte
	analyses := make([]*outcome.Analysis, len(proofs))
	analyzer := leaderanalysis.New(r.Machine.Policy())
	for i, p := range proofs {
		if p.Payload.Action == action.SessionTransition {
			analyses[i] = analyzer.Analyze(p.Payload.Data, nil, p.TimestampMicros())
		}
		canonical = append(canonical, p.Canonical())
	}
	return r.Apply(fsm.EncodeProofs(r.Now, canonical, analyses...)).Receipts
}

// Accept applies one proof, which must be accepted.
func (r *Region) Accept(proof *pci.Envelope) fsm.Receipt {
	r.t.Helper()
	rec := r.Submit(proof)[0]
	if !rec.Accepted() {
		r.t.Fatalf("%s: %v (%s)", proof.Payload.Action, rec.Code, rec.Reason)
	}
	return rec
}

// Session registers an agent, opens a session for it and makes the session active.
func (r *Region) Session(agent, id string) (*fsmtest.Sender, fsm.Receipt) {
	r.t.Helper()
	a := r.Fed.Agent(agent, r.Now)
	r.Accept(r.operator.Register(r.Name, a))
	opened := r.Accept(a.Sign(action.SessionOpen, map[string]any{"region": r.Name, "session": id}, ""))
	return a, r.Accept(a.Sign(action.SessionTransition, fsmtest.Transition(id, "active"), opened.Head))
}

// Seal seals the ledger. The test fails if nothing was appended since the last checkpoint.
func (r *Region) Seal() *entry.UnsignedCheckpoint {
	r.t.Helper()
	unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
	if unsigned == nil {
		r.t.Fatal("nothing was sealed")
	}
	return unsigned
}

// View returns a view of the current state.
func (r *Region) View() *fsm.View {
	r.t.Helper()
	v, err := r.Machine.View()
	must(r.t, err)
	r.t.Cleanup(func() { _ = v.Close() })
	return v
}

// Certify returns the certificate of a checkpoint.
func (r *Region) Certify(unsigned *entry.UnsignedCheckpoint) []byte {
	r.t.Helper()
	return Certify(r.t, r.Fed, unsigned.Checkpoint())
}

// Certify returns the certificate of a checkpoint, signed by its region and the others.
func Certify(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint) []byte {
	t.Helper()
	note, err := checkpoint.Sign(c, fed.LogKeys[c.Region()])
	must(t, err)
	cert, err := certificate.Assemble(note, Cosign(t, fed, c), fed.Document)
	must(t, err)
	return cert
}

// Cosign returns the cosignatures of all other regions for a checkpoint.
func Cosign(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint) map[string][]byte {
	t.Helper()
	lines := make(map[string][]byte, len(fed.Document.Regions))
	for i := range fed.Document.Regions {
		name := fed.Document.Regions[i].Name
		if name == c.Region() {
			continue
		}

		withGeneration := strings.TrimPrefix(fed.Document.OriginLine(name), fed.Document.Name+"/")
		line, err := certificate.Cosign(c.Body(), withGeneration, fed.Cosign[name], CosignSeconds)
		must(t, err)
		lines[name] = line
	}

	return lines
}

// Bundle returns the bundle of an entry. With a session, it returns the bundle of the last sealed entry that changed
// the session, with the session's state.
func (r *Region) Bundle(unsigned *entry.UnsignedCheckpoint, index int64, session string) *certificate.Bundle {
	r.t.Helper()
	b := &certificate.Bundle{Certificate: r.Certify(unsigned)}
	var err error
	if session != "" {
		b.State, err = r.Machine.ProveSealed(session)
		must(r.t, err)
		index = b.State.Index
	}

	b.Entry, err = r.View().IncludedEntry(index, unsigned.Size)
	must(r.t, err)
	return b
}

// Anchor registers a child in a new region a of a parent, and anchors the certificate of the child's bundle there. It
// returns the bundle through the parent.
func Anchor(t testing.TB, parent *fsmtest.Federation, child *fsmtest.Child, b *certificate.Bundle) *certificate.Bundle {
	t.Helper()
	r := New(t, parent, "a")
	r.Accept(child.Register(r.operator, r.Name))
	sender := child.Sender("a", parent.Document, r.Now)
	sender.Follow(parent.Document)
	anchored := r.Accept(sender.Sign(action.ChildAnchor, entry.AnchorData(r.Name, child.Name, b.Certificate, nil), ""))
	above := r.Bundle(r.Seal(), anchored.Index, "")
	through := *b
	through.Certificate = above.Certificate
	through.Documents = nil
	through.Anchors = append([]certificate.Included{above.Entry}, b.Anchors...)
	return &through
}

// Document returns the federation document of the region.
func (r *Region) Document() *federation.Document { return r.Fed.Document }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// LoseDocument deletes the text of a federation document from the store, as a damaged disk might.
func (r *Region) LoseDocument(digest [32]byte) {
	r.t.Helper()
	key := append([]byte("B"), digest[:]...)
	must(r.t, r.Store.Commit([]store.Write{{Key: key, Delete: true}}))
}
