package fsm_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// A document is visible only to its own command. Otherwise, replicas that restarted or received other documents would
// decide differently.
func TestAttachedDocument_IsVisibleOnlyToItsCommand(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	next := r.Fed.Next(fsmtest.Stricter)
	stale := r.Fed.Operator("a", r.Now)
	stale.PolicyHash = strings.Repeat("0", 64)
	if rec := r.SubmitWithDocument(stale.Sign(action.FederationAdopt, next.Adopts(), ""), next.Document.Canonical()); rec.Code != pci.RejectPolicyMismatch {
		t.Fatalf("got %+v", rec)
	}

	m, err := fsm.Open(r.Store, fsm.Config{
		Region:   "a",
		Own:      r.Fed.Document,
		Document: func([32]byte) ([]byte, bool) { return next.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	if err := m.OfferDocument(next.Document.Canonical()); err != nil {
		t.Fatal(err)
	}

	r.Machine = m
	if rec := r.Submit(r.AdoptProof(next))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
		t.Errorf("without the document in the command: %+v", rec)
	}
	r.Adopt(next)
}

// A follower needs the document to replay an adoption, and the document must be a version of its own federation.
func TestOfferDocument_EnablesReplayAcrossAdoptions(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	first := r.Fed
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s1"), ""))
	adopted := r.Adopt(first.Next(fsmtest.Stricter))
	second := r.Fed
	a.Follow(second.Document)
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s2"), ""))
	third := r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.97 })
	r.Adopt(third)
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	other := first.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.5 })
	unreached := &fsmtest.Federation{
		Document: &federation.Document{
			Version:      1,
			Name:         "test",
			Constitution: other.Document.Constitution,
			Regions:      other.Document.Regions,
		},
	}

	foreign := fsmtest.New(1, 3, func(d *federation.Document) { d.Name = "elsewhere" })
	for _, c := range []struct {
		name    string
		own     *federation.Document
		offered []*fsmtest.Federation // before the entries that name them
		takes   int64                 // entries
	}{
		{"own is the first", first.Document, []*fsmtest.Federation{first, second, third}, r.Size()},
		{"the own document is a later one", third.Document, []*fsmtest.Federation{first, second, third}, r.Size()},
		{"no own document", nil, []*fsmtest.Federation{first, second, third}, 0},
		{"without the second", first.Document, []*fsmtest.Federation{first}, adopted.Index},
		{"another document instead of the second", first.Document, []*fsmtest.Federation{first, other}, adopted.Index},
		{"own is another second", other.Document, []*fsmtest.Federation{first, second, third}, adopted.Index},
		{"own is another first", unreached.Document, []*fsmtest.Federation{first, second, third}, 0},
		{
			"the own document belongs to another federation", foreign.Document,
			[]*fsmtest.Federation{first, second, third},
			0,
		},
		{"nothing at hand", second.Document, nil, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			st := store.NewMemory()
			m, err := fsm.Open(st, fsm.Config{Region: "a", Own: c.own})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()

			offered := slices.Clone(c.offered)
			for i, e := range entries {
				if i == 0 || int64(i) == adopted.Index || i == len(entries)-1 {
					if len(offered) > 0 {
						if err := m.OfferDocument(offered[0].Document.Canonical()); err != nil {
							t.Fatal(err)
						}
						offered = offered[1:]
					}
				}
				if err = m.ApplyEntries([][]byte{e}); err != nil {
					break
				}
			}

			if m.Size() != c.takes || (err != nil) != (c.takes < r.Size()) || err != nil && !errors.Is(err, documents.ErrUntrusted) {
				t.Fatalf("took %d of %d entries, want %d: %v", m.Size(), r.Size(), c.takes, err)
			}
			if c.takes < r.Size() {
				return
			}
			if root, err := m.StateRoot(); err != nil || m.ActiveDocument().Version != 3 {
				t.Fatal(err)
			} else if own, err := r.Machine.StateRoot(); err != nil || own != root {
				t.Fatalf("another state: %x and %x, %v", own, root, err)
			}

			// A node that was given any of the three can open that state later.
			for _, own := range []*fsmtest.Federation{first, second, third} {
				again, err := fsm.Open(st, fsm.Config{Region: "a", Own: own.Document})
				if err != nil {
					t.Errorf("own document of version %d: %v", own.Document.Version, err)
				} else if err := again.Close(); err != nil {
					t.Error(err)
				}
			}

			if _, err := fsm.Open(st, fsm.Config{Region: "a", Own: other.Document}); !errors.Is(err, fsm.ErrStop) {
				t.Errorf("a node with another second version opened the state: %v", err)
			}
		})
	}

	// Apply everything in one call, with an adoption in the middle.
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: func(digest [32]byte) ([]byte, bool) {
		text, err := r.View().Documents().Text(digest)
		return text, err == nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	if err := m.ApplyEntries(entries); err != nil || m.ActiveDocument().Version != 3 {
		t.Fatal(err)
	}
	if err := m.OfferDocument(make([]byte, federation.DocumentBytesMax+1)); !errors.Is(err, documents.ErrUntrusted) {
		t.Errorf("a document of more than the limit was taken: %v", err)
	}
	if err := m.OfferDocument(make([]byte, federation.DocumentBytesMax)); err != nil {
		t.Errorf("at the limit: %v", err)
	}
}
