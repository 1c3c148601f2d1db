package children_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

func TestAnchor_IsRecorded(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c, _, _ := r.RegisterChild("leaf", 4), r.RegisterChild("leaf.2", 1), r.RegisterChild("bud", 1)
	var rec fsm.Receipt
	for range 3 {
		r.Now += 1000
		rec = r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
		r.SealAndCertify()
		r.OpenMachine() // nothing is only in memory
	}

	size := c.Anchored["b"]
	if got, want := lastAnchor(c, "b"), (children.Anchor{OriginLine: "leaf/b", Size: size, Root: c.Ledger.Root(size), Index: rec.Index, TimeMillis: r.Now}); got != want {
		t.Errorf("the last anchor is %+v, want %+v", got, want)
	}
	if got := lastAnchor(c, "a"); got != (children.Anchor{OriginLine: "leaf/a"}) {
		t.Errorf("a region without anchors has %+v", got)
	}

	refused := r.MustDenyAs("anchor-certificate-invalid", fsmrig.WithEntry, c.AnchorProof("b", []byte("no note"), nil))
	v := r.View()
	for index := range r.Size() {
		e, err := v.Entry(index)
		if err != nil {
			t.Fatal(err)
		}
		name, note, ok := entry.ReadAnchor(e)
		if ok != (index > rec.Index-3 && index < refused.Index) || index == rec.Index && (name != "leaf" || !bytes.Equal(note, c.Certificate("b", size, c.Ledger.Root(size), r.Now))) {
			t.Errorf("ReadAnchor of entry %d: %q, %q, %t", index, name, note, ok)
		}
	}

	page, err := v.Children().List("bud", 1)
	if err != nil || len(page) != 1 || page[0].Name != "leaf" || page[0].DocumentDigest != c.Document.Digest() || len(page[0].Regions) != 4 {
		t.Errorf("the child after bud: %+v, %v", page, err)
	}
	if _, err := v.Children().Get("twig"); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an unknown child: %v", err)
	}
	r.MustPassFsck()
}

// TestAnchor_MustExtendPreviousAnchor gives the attacker all keys of the child.
func TestAnchor_MustExtendPreviousAnchor(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c, other := r.RegisterChild("leaf", 4), r.RegisterChild("other", 4)
	r.MustDenyAs("anchor-not-extending", fsmrig.WithEntry, c.AnchorProof("a", c.Certificate("a", 9, c.Ledger.Root(9), r.Now), c.Ledger.Consistency(3, 9)))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	was := lastAnchor(c, "a")
	size := c.Anchored["a"]
	fork := fsmtest.Sparse{7: []byte("rewritten")}
	of := func(f *fsmtest.Federation, region string, l fsmtest.Sparse, size int64) []byte {
		return f.Certificate(region, size, l.Root(size), r.Now)
	}
	good, proof := of(c.Federation, "a", c.Ledger, size+9), c.Ledger.Consistency(size, size+9)
	lines := bytes.SplitAfter(good, []byte("\n"))
	short := bytes.Join(lines[:len(lines)-2], nil)
	namesake := fsmtest.NewSeeded("namesake", 4, 3)
	namesake.Document = c.Document
	for _, tc := range []struct {
		name, reason string
		certificate  []byte
		proof        []merkle.Hash
	}{
		{"the same again", "anchor-not-newer", of(c.Federation, "a", c.Ledger, size), nil},
		{"shorter", "anchor-not-newer", of(c.Federation, "a", c.Ledger, size-1), nil},
		{"a shorter fork", "anchor-not-newer", of(c.Federation, "a", fork, size-1), nil},
		{"a fork of the same size", "anchor-not-extending", of(c.Federation, "a", fork, size), nil},
		{
			"a longer fork with its own proof", "anchor-not-extending", of(c.Federation, "a", fork, size+9),
			fork.Consistency(size, size+9),
		},
		{"a longer fork with the true proof", "anchor-not-extending", of(c.Federation, "a", fork, size+9), proof},
		{
			"a longer fork with a proof from before it", "anchor-not-extending", of(c.Federation, "a", fork, size+9),
			fork.Consistency(7, size+9),
		},
		{"no proof", "anchor-not-extending", good, nil},
		{"one cosignature short", "anchor-certificate-invalid", short, proof},
		{"one cosignature twice", "anchor-certificate-invalid", slices.Concat(short, lines[len(lines)-3]), proof},
		{"signed by other keys", "anchor-certificate-invalid", of(namesake, "a", c.Ledger, size+9), proof},
		{"a forged cosignature", "anchor-certificate-invalid", fsmtest.ForgeNote(good), proof},
		{"of another region", "anchor-of-another-ledger", of(c.Federation, "b", c.Ledger, size+9), proof},
		{"of another child", "anchor-of-another-ledger", of(other.Federation, "a", c.Ledger, size+9), proof},
		{
			"under a document that was not adopted", "anchor-document-differs",
			of(c.Next(fsmrig.NoChange), "a", c.Ledger, size+9), proof,
		},
	} {
		t.Log(tc.name)
		r.MustDenyAs(tc.reason, fsmrig.WithEntry, c.AnchorProof("a", tc.certificate, tc.proof))
	}

	data := entry.AnchorData("a", "leaf", good, proof)
	r.MustDenyAs("anchor-of-another-ledger", fsmrig.WithEntry, c.Signer("b").Sign(action.ChildAnchor, data, ""))
	for _, s := range []*fsmtest.Sender{other.Signer("a"), r.RegisterAgent("alice"), r.Operator().Sender} {
		r.MustDenyAs("children-only", fsmrig.WithoutEntry, s.Sign(action.ChildAnchor, data, ""))
	}

	for _, s := range []*fsmtest.Sender{other.Signer("a"), c.Signer("b")} {
		r.MustDenyAs("child-key-differs", fsmrig.WithoutEntry, s.Sign(action.ChildAnchor, data, "", func(d *pci.Draft) {
			d.AgentID = entry.ChildAgent("leaf", "a")
		}))
	}

	if got := lastAnchor(c, "a"); got != was {
		t.Fatalf("refusals changed the last anchor from %+v to %+v", was, got)
	}

	r.SubmitExpect(pci.Success, c.AnchorProof("a", good, proof))
	r.MustPassFsck()
}

func TestAnchor_NewGenerationNeedsNewChildName(t *testing.T) {
	for name, changes := range map[string][]func(*federation.Document){
		"replaced":          {beginGeneration("d")},
		"removed and added": {fsmrig.RemoveRegion("d"), beginGeneration("d")},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.New(t, fsmtest.New(1, 3))
			c := r.RegisterChild("leaf", 4)
			r.SubmitExpect(pci.Success, c.NextAnchorProof("d"))
			was := lastAnchor(c, "d")
			for _, change := range changes {
				c.Adopt(change)
				if _, listed := c.Document.Region("d"); !listed {
					r.MustDenyAs("child-key-differs", fsmrig.WithoutEntry, c.AnchorProof("d", nil, nil))
				}
			}
			clear(c.Anchored)
			if rec := r.MustDenyAs("anchor-of-another-generation", fsmrig.WithEntry, c.NextAnchorProof("d")); !strings.Contains(rec.Message(), "Register the child again") {
				t.Errorf("the message is %q", rec.Message())
			}
			if got := lastAnchor(c, "d"); got != was {
				t.Errorf("the last anchor is %+v, was %+v", got, was)
			}
			r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))

			clear(c.Anchored)
			c.Name = "leaf-2" // the other regions keep their keys
			r.SubmitExpect(pci.Success, r.RegisterChildProof(c.Name, c.Document))
			r.SubmitExpect(pci.Success, c.NextAnchorProof("d"))
			r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
			r.MustPassFsck()
		})
	}
}

// Region d of a child names a key of the parent as its cosign key. Nobody has to prove that it owns a key.
func TestAnchor_IsNotBlockedByChildListingParentKey(t *testing.T) {
	fed := fsmtest.New(4, 3)
	own, namesake := fed.Document.Regions[0], fed.Document.Regions[3]
	for name, key := range map[string]federation.Key{
		"log key":                 own.LogKey,
		"cosign key":              own.CosignKey,
		"operator":                own.Operators[0],
		"voter":                   own.Voters[0].NodeKey,
		"agent":                   fsmtest.Key("agent-alice").Public(),
		"the parent's region d's": namesake.CosignKey,
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.New(t, fed)
			r.RegisterAgent("alice")
			c := r.RegisterChild("leaf", 4, func(d *federation.Document) { d.Name = fed.Document.Name })
			c.Adopt(func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key("log").Public(), key) })
			for _, region := range []string{"a", "b", "c"} {
				r.SubmitExpect(pci.Success, c.NextAnchorProof(region))
			}
			r.SubmitExpect(pci.Success, r.RegisterChildProof("again", c.Document))

			c.Adopt(fsmrig.RekeyRegion("d"))
			for _, region := range c.Document.RegionNames() {
				r.SubmitExpect(pci.Success, c.NextAnchorProof(region))
			}
			r.MustPassFsck()
		})
	}
}

// Another region of the parent names the cosign keys of a child as those of its operators.
func TestAnchor_IsNotBlockedByParentListingChildKey(t *testing.T) {
	c := fsmtest.NewChild("leaf", 1)
	r := fsmrig.New(t, fsmtest.New(2, 1, func(d *federation.Document) {
		d.Regions[1].Operators = []federation.Key{c.Cosign["a"].Public()}
	}))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("leaf", c.Document))
	r.SubmitExpect(pci.Success, fsmrig.Child{Child: c, Parent: r}.NextAnchorProof("a"))
}
