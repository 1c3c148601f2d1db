package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// Child is a generated federation with the region in which it is registered.
type Child struct {
	*fsmtest.Child
	Parent *Rig
}

// OperatorProof signs with a nonce that no earlier call has used.
func (r *Rig) OperatorProof(action string, data map[string]any) *pci.Envelope {
	return r.Operator().Sign(action, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprint("operator ", r.Index)).Seed()
	})
}

// RegisterChildProof does not check the size of the document, unlike [entry.RegisterChildData].
func (r *Rig) RegisterChildProof(name string, d *federation.Document) *pci.Envelope {
	r.T.Helper()
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	if err != nil {
		r.T.Fatal(err)
	}
	return r.OperatorProof(action.ChildRegister, map[string]any{"region": "a", "child": name, "document": document})
}

func (r *Rig) RemoveChildProof(name string) *pci.Envelope {
	return r.OperatorProof(action.ChildRemove, map[string]any{"region": "a", "child": name})
}

func (r *Rig) RegisterChild(name string, regions int, change ...func(*federation.Document)) Child {
	r.T.Helper()
	c := Child{Child: fsmtest.NewChild(name, regions, change...), Parent: r}
	r.SubmitExpect(pci.Success, r.RegisterChildProof(name, c.Document))
	return c
}

// MustDenyAs submits a proof that must be refused for a reason, with or without an entry.
func (r *Rig) MustDenyAs(reason string, hasEntry bool, env *pci.Envelope) fsm.Receipt {
	r.T.Helper()
	size := r.Size()
	rec := r.Submit(env)[0]
	if rec.Accepted() || rec.Reason != reason || rec.HasEntry != hasEntry || (r.Size() > size) != hasEntry || strings.Contains(rec.Message(), reason) {
		r.T.Fatalf("%s: %v %q (%s), entry: %t; want the reason %s with a sentence, entry: %t",
			env.Payload.Action, rec.Code, rec.Reason, rec.Message(), rec.HasEntry, reason, hasEntry)
	}
	return rec
}

const WithEntry, WithoutEntry = true, false

func (c Child) Signer(region string) *fsmtest.Sender {
	return c.Sender(region, c.Parent.Fed.Document, c.Parent.Now)
}

func (c Child) NextAnchorProof(region string) *pci.Envelope {
	return c.Anchor(region, c.Parent.Fed.Document, "a", c.Parent.Now)
}

func (c Child) AnchorProof(region string, certificate []byte, proof []merkle.Hash) *pci.Envelope {
	return c.Signer(region).Sign(action.ChildAnchor, entry.AnchorData("a", c.Name, certificate, proof), "")
}

func lastAnchor(c Child, region string) children.Anchor {
	c.Parent.T.Helper()
	got, err := c.Parent.View().Children().Get(c.Name)
	if err != nil {
		c.Parent.T.Fatal(err)
	}
	return got.Regions[slices.IndexFunc(got.Regions, func(r children.Region) bool { return r.Name == region })].Anchor
}

// NextAdoption returns the next document, with the signatures of the fewest regions, or of the operator of the only one.
func (c Child) NextAdoption(change func(*federation.Document)) (*fsmtest.Federation, *entry.Adoption) {
	next := c.Next(change)
	a := &entry.Adoption{Version: next.Document.Version, Document: next.Document.Canonical()}
	if n := len(c.Document.Regions); n > 1 {
		v := federation.Vote{Version: a.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
		a.Decision = &federation.Decision{
			Version:      v.Version,
			Round:        1,
			Digest:       v.Digest,
			Endorsements: Endorse(c.Federation, v, c.Document.RegionNames()[:federation.DecisionQuorum(n)]...),
		}
	} else {
		a.Proof = c.Operator("a", c.Parent.Now).Sign(action.FederationAdopt, next.Adopts(), "")
	}

	return next, a
}

func (c Child) AdoptProof(region string, a *entry.Adoption) *pci.Envelope {
	c.Parent.T.Helper()
	data, err := entry.AdoptChildData("a", c.Name, a)
	if err != nil {
		c.Parent.T.Fatal(err)
	}
	return c.Signer(region).Sign(action.ChildAdopt, data, "")
}

// Adopt changes the child's document, here and in the parent. The keys in the maps change only afterward.
func (c Child) Adopt(change func(*federation.Document)) {
	c.Parent.T.Helper()
	next, a := c.NextAdoption(change)
	c.Parent.SubmitExpect(pci.Success, c.AdoptProof("a", a))
	c.Federation = next
	for _, r := range next.Document.Regions {
		if label := fmt.Sprint(r.Name, next.Document.Version); r.CosignKey == fsmtest.Key(label+"cosign").Public() {
			c.LogKeys[r.Name], c.Cosign[r.Name] = fsmtest.Key(label+"log"), fsmtest.Key(label+"cosign")
		}
	}
}

func NewRegionKeys(d *federation.Document, region string) (log, cosign federation.Key) {
	label := fmt.Sprint(region, d.Version)
	return fsmtest.Key(label + "log").Public(), fsmtest.Key(label + "cosign").Public()
}

func RekeyRegion(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		r, _ := d.Region(region)
		log, cosign := NewRegionKeys(d, region)
		d.SetKeys(r, log, cosign)
	}
}

func RemoveRegion(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Regions = slices.DeleteFunc(d.Regions, func(r federation.Region) bool { return r.Name == region })
	}
}

// beginGeneration adds a region, or replaces it by its next generation.
func beginGeneration(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		RemoveRegion(region)(d)
		r := federation.Region{
			Name:       region,
			Generation: d.Version,
			Operators:  []federation.Key{fsmtest.Key(region + " operator").Public()},
			Voters:     []federation.Voter{{Name: region + "-1", NodeKey: fsmtest.Key(region + " node").Public()}},
		}
		r.LogKey, r.CosignKey = NewRegionKeys(d, region)
		d.Regions = append(d.Regions, r)
		slices.SortFunc(d.Regions, func(x, y federation.Region) int { return strings.Compare(x.Name, y.Name) })
	}
}

func NoChange(*federation.Document) {}

func TestAnchor_IsRecorded(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c, _, _ := r.RegisterChild("leaf", 4), r.RegisterChild("leaf.2", 1), r.RegisterChild("bud", 1)
	var rec fsm.Receipt
	for range 3 {
		r.Now += 1000
		rec = r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
		r.SealAndCertify()
		r.OpenMachine() // nothing is only in memory
	}

	size := c.Anchored["b"]
	if got, want := lastAnchor(c, "b"), (children.Anchor{Origin: "leaf/b", Size: size, Root: c.Ledger.Root(size), Index: rec.Index, TimeMillis: r.Now}); got != want {
		t.Errorf("the last anchor is %+v, want %+v", got, want)
	}
	if got := lastAnchor(c, "a"); got != (children.Anchor{Origin: "leaf/a"}) {
		t.Errorf("a region without anchors has %+v", got)
	}

	refused := r.MustDenyAs("anchor-certificate-invalid", WithEntry, c.AnchorProof("b", []byte("no note"), nil))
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
	r := New(t, fsmtest.New(1, 3))
	c, other := r.RegisterChild("leaf", 4), r.RegisterChild("other", 4)
	r.MustDenyAs("anchor-not-extending", WithEntry, c.AnchorProof("a", c.Certificate("a", 9, c.Ledger.Root(9), r.Now), c.Ledger.Consistency(3, 9)))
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
		{"of another region", "anchor-of-another-ledger", of(c.Federation, "b", c.Ledger, size+9), proof},
		{"of another child", "anchor-of-another-ledger", of(other.Federation, "a", c.Ledger, size+9), proof},
		{
			"under a document that was not adopted", "anchor-document-differs",
			of(c.Next(NoChange), "a", c.Ledger, size+9), proof,
		},
	} {
		t.Log(tc.name)
		r.MustDenyAs(tc.reason, WithEntry, c.AnchorProof("a", tc.certificate, tc.proof))
	}

	data := entry.AnchorData("a", "leaf", good, proof)
	r.MustDenyAs("anchor-of-another-ledger", WithEntry, c.Signer("b").Sign(action.ChildAnchor, data, ""))
	for _, s := range []*fsmtest.Sender{other.Signer("a"), r.RegisterAgent("alice"), r.Operator().Sender} {
		r.MustDenyAs("children-only", WithoutEntry, s.Sign(action.ChildAnchor, data, ""))
	}

	for _, s := range []*fsmtest.Sender{other.Signer("a"), c.Signer("b")} {
		r.MustDenyAs("child-key-differs", WithoutEntry, s.Sign(action.ChildAnchor, data, "", func(d *pci.Draft) {
			d.AgentID = entry.ChildAgent("leaf", "a")
		}))
	}

	if got := lastAnchor(c, "a"); got != was {
		t.Fatalf("refusals changed the last anchor from %+v to %+v", was, got)
	}

	r.SubmitExpect(pci.Success, c.AnchorProof("a", good, proof))
	r.MustPassFsck()
}

func TestAdopt_ChangesKeys(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 4)
	r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
	_, a := c.NextAdoption(RekeyRegion("b"))
	few, swapped, signed := *a, *a, *a
	few.Decision = &federation.Decision{Round: 1, Endorsements: a.Decision.Endorsements[1:]}
	swapped.Document = c.Next(RekeyRegion("c")).Document.Canonical()
	signed.Decision, signed.Proof = nil, c.Operator("a", r.Now).Sign(action.FederationAdopt, c.Next(RekeyRegion("b")).Adopts(), "")
	for _, bad := range []*entry.Adoption{&few, &swapped, &signed, {Document: a.Document}} {
		r.MustDenyAs("child-adoption-invalid", WithEntry, c.AdoptProof("a", bad))
	}

	thief := fsmtest.NewChild("leaf", 4) // has the old keys
	c.Adopt(RekeyRegion("b"))
	r.MustDenyAs("child-version-not-next", WithoutEntry, c.AdoptProof("c", a))
	size := c.Anchored["b"]
	root, proof := c.Ledger.Root(size+1), c.Ledger.Consistency(size, size+1)
	r.MustDenyAs("anchor-document-differs", WithEntry, c.AnchorProof("b", thief.Certificate("b", size+1, root, r.Now), proof))
	thief.Document = c.Document
	r.MustDenyAs("anchor-certificate-invalid", WithEntry, c.AnchorProof("b", thief.Certificate("b", size+1, root, r.Now), proof))
	r.MustDenyAs("anchor-certificate-invalid", WithEntry, c.AnchorProof("a", thief.Certificate("a", 1, root, r.Now), nil)) // b has cosigned
	r.MustDenyAs("child-key-differs", WithoutEntry, Child{Child: thief, Parent: r}.AnchorProof("b", c.Certificate("b", size+1, root, r.Now), proof))
	if v := r.View(); v.Children().HasKey("leaf", "b", thief.Cosign["b"].Public()) || !v.Children().HasKey("leaf", "b", c.Cosign["b"].Public()) {
		t.Error("IsChildKey does not follow the adoption")
	}
	r.MustDenyAs("anchor-not-extending", WithEntry, c.AnchorProof("b", c.Certificate("b", size+1, merkle.Hash{1}, r.Now), nil))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
	r.MustPassFsck()
}

// The only region of a child has lost the key that its parent knows, so it brings its documents under the newest one.
func TestAdopt_SingleRegionCatchesUpWithLatestKey(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c, several := r.RegisterChild("leaf", 1), r.RegisterChild("other", 2)
	next, second := c.NextAdoption(NoChange)
	c.Federation = next
	next, third := c.NextAdoption(RekeyRegion("a"))
	c.Federation = next
	c.LogKeys["a"], c.Cosign["a"] = fsmtest.Key("a3log"), fsmtest.Key("a3cosign")
	r.MustDenyAs("child-key-differs", WithoutEntry, c.NextAnchorProof("a"))
	clear(c.Anchored)

	state := check.Must(r.Machine.StateRoot())
	forged := *second
	forged.Proof = c.Keyholder(fsmtest.Key("stranger"), r.Now).Sign(action.FederationAdopt, map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", federation.DigestOf(second.Document))}, "")
	r.MustDenyAs("child-adoption-invalid", WithoutEntry, c.AdoptProof("a", &forged))
	r.MustDenyAs("child-version-not-next", WithoutEntry, c.AdoptProof("a", third))
	if check.Must(r.Machine.StateRoot()) != state {
		t.Error("a stranger has changed the state")
	}
	r.SubmitExpect(pci.Success, c.AdoptProof("a", second))
	r.SubmitExpect(pci.Success, c.AdoptProof("a", third))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))

	_, a := several.NextAdoption(NoChange)
	several.Cosign["a"] = fsmtest.Key("stranger")
	r.MustDenyAs("child-key-differs", WithoutEntry, several.AdoptProof("a", a))
	r.MustPassFsck()
}

// A parent does not follow a restart, even if it has seen the remaining region alone before.
func TestAdopt_DeniesRestart(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	takeOver := func(c Child) *pci.Envelope {
		next := c.Next(RemoveRegion("b"))
		proof := c.Keyholder(fsmtest.Key("a-recovery"), r.Now).Sign(action.FederationAdopt, next.Restarts(), "")
		return c.AdoptProof("a", &entry.Adoption{Document: next.Document.Canonical(), Proof: proof})
	}
	r.MustDenyAs("child-adoption-invalid", WithEntry, takeOver(r.RegisterChild("pair", 1, WithRecoveryKey, fsmtest.Later(2), beginGeneration("b"))))
	c := r.RegisterChild("alone", 1, WithRecoveryKey)
	c.Adopt(beginGeneration("b"))
	r.MustDenyAs("child-adoption-invalid", WithEntry, takeOver(c))
}

func TestAnchor_NewGenerationNeedsNewChildName(t *testing.T) {
	for name, changes := range map[string][]func(*federation.Document){
		"replaced":          {beginGeneration("d")},
		"removed and added": {RemoveRegion("d"), beginGeneration("d")},
	} {
		t.Run(name, func(t *testing.T) {
			r := New(t, fsmtest.New(1, 3))
			c := r.RegisterChild("leaf", 4)
			r.SubmitExpect(pci.Success, c.NextAnchorProof("d"))
			was := lastAnchor(c, "d")
			for _, change := range changes {
				c.Adopt(change)
				if _, listed := c.Document.Region("d"); !listed {
					r.MustDenyAs("child-key-differs", WithoutEntry, c.AnchorProof("d", nil, nil))
				}
			}
			clear(c.Anchored)
			if rec := r.MustDenyAs("anchor-of-another-generation", WithEntry, c.NextAnchorProof("d")); !strings.Contains(rec.Message(), "Register the child again") {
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

func TestRegister_NeverReusesName(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c, alice := r.RegisterChild("leaf", 2), r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	was := lastAnchor(c, "a")
	r.MustDenyAs("child-exists", WithEntry, r.RegisterChildProof("leaf", fsmtest.NewChild("other", 1).Document))
	r.MustDenyAs("operators-only", WithEntry, alice.Sign(action.ChildRemove, map[string]any{"region": "a", "child": "leaf"}, ""))
	r.MustDenyAs("operators-only", WithEntry, fsmtest.NewChild("other", 1).Register(alice, "a"))
	r.MustDenyAs("child-unknown", WithEntry, r.RemoveChildProof("other"))
	r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
	r.MustDenyAs("child-removed", WithEntry, r.RemoveChildProof("leaf"))
	r.MustDenyAs("child-removed", WithoutEntry, c.NextAnchorProof("a"))
	r.MustDenyAs("child-exists", WithEntry, r.RegisterChildProof("leaf", c.Document))
	if got, err := r.View().Children().Get("leaf"); err != nil || !got.Removed || lastAnchor(c, "a") != was || r.View().Children().HasKey("leaf", "a", c.Cosign["a"].Public()) {
		t.Errorf("the removed child is %+v, %v", got, err)
	}
	r.MustPassFsck()
}

func TestRegister_ChildCannotBeOwnParent(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	r.MustDenyAs("child-is-parent", WithEntry, r.RegisterChildProof("self", r.Fed.Document))
	// The parent registers its next document, and then adopts it.
	next := r.Fed.Next(RekeyRegion("a"))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("self", next.Document))
	r.Adopt(next)
	c := Child{Child: fsmtest.NewChild("self", 1), Parent: r}
	c.Document, c.LogKeys["a"], c.Cosign["a"] = next.Document, fsmtest.Key("a2log"), fsmtest.Key("a2cosign")
	r.MustDenyAs("child-is-parent", WithoutEntry, c.NextAnchorProof("a"))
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
			r := New(t, fed)
			r.RegisterAgent("alice")
			c := r.RegisterChild("leaf", 4, func(d *federation.Document) { d.Name = fed.Document.Name })
			c.Adopt(func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key("log").Public(), key) })
			for _, region := range []string{"a", "b", "c"} {
				r.SubmitExpect(pci.Success, c.NextAnchorProof(region))
			}
			r.SubmitExpect(pci.Success, r.RegisterChildProof("again", c.Document))

			c.Adopt(RekeyRegion("d"))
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
	r := New(t, fsmtest.New(2, 1, func(d *federation.Document) {
		d.Regions[1].Operators = []federation.Key{c.Cosign["a"].Public()}
	}))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("leaf", c.Document))
	r.SubmitExpect(pci.Success, Child{Child: c, Parent: r}.NextAnchorProof("a"))
}

func TestChild_HasNoAgentRights(t *testing.T) {
	for _, fed := range []*fsmtest.Federation{fsmtest.New(1, 3, fsmtest.Market), fsmtest.New(1, 3, fsmtest.OpenRegistration)} {
		r := New(t, fed)
		c := r.RegisterChild("leaf", 4)
		sibling := r.RegisterChild("sibling", 4)
		alice := r.RegisterAgent("alice")
		id := entry.ChildAgent("leaf", "a")
		r.SubmitExpect(pci.Success, alice.Sign("session.open", OpenData("s", id), ""))
		for _, d := range validData() {
			if strings.HasPrefix(d.action, "child.") && !action.NeedsOperator(d.action) ||
				strings.HasPrefix(d.action, "market.") && fed.Document.Regions[0].Market == nil {
				continue
			}
			if rec := r.SubmitExpect(pci.RejectRoleViolation, c.Signer("a").Sign(d.action, d.required, "")); rec.HasEntry {
				t.Errorf("%s of a child has an entry", d.action)
			}
		}
		if _, err := r.View().Registry().AgentByKey(c.Cosign["a"].Public()); !errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("the key of a child would let it read as an agent: %v", err)
		}

		// Nobody else gets or revokes the id of a child's agent.
		r.MustDenyAs("children-only", WithoutEntry, fed.Agent(entry.ChildAgent("later", "a"), r.Now).Sign("session.open", OpenData("t"), ""))
		r.SubmitExpect(pci.RejectSchema, r.OperatorProof("agent.register", RegisterData(entry.ChildAgent("later", "a"), HexKey("k"), "o")))
		r.SubmitExpect(pci.RejectSchema, r.OperatorProof("agent.revoke", map[string]any{"region": "a", "agent_id": id}))

		// A child does not take the key of an agent by listing it, and it does not reserve the keys that it lists.
		lists := func(key federation.Key) func(*federation.Document) {
			return func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key(key.String()).Public(), key) }
		}
		c.Adopt(lists(alice.Key.Public()))
		if agent, err := r.View().Registry().AgentByKey(alice.Key.Public()); err != nil || agent.ID != "alice" {
			t.Errorf("after a child has listed the key of alice, it belongs to %+v (%v)", agent, err)
		}
		c.Adopt(lists(fsmtest.Key("agent-bob").Public()))
		bob := r.RegisterAgent("bob")
		c.Adopt(lists(fsmtest.Key("b2cosign").Public()))
		sibling.Adopt(RekeyRegion("b"))
		r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
		r.SubmitExpect(pci.Success, sibling.NextAnchorProof("b"))
		r.SubmitExpect(pci.Success, alice.Sign("session.open", OpenData("s1"), ""))
		r.SubmitExpect(pci.Success, bob.Sign("session.open", OpenData("s2"), ""))
		r.MustPassFsck()
	}
}

// FuzzChildProof sends any data as a child's region or as an operator. No data may stop the machine or replace an
// anchor by a fork.
func FuzzChildProof(f *testing.F) {
	setUp := func(t testing.TB) Child {
		c := New(t, fsmtest.New(1, 1)).RegisterChild("leaf", 2)
		c.Parent.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
		return c
	}

	c := setUp(f)
	_, a := c.NextAdoption(RekeyRegion("b"))
	for _, env := range []*pci.Envelope{
		c.NextAnchorProof("a"), c.AdoptProof("a", a), c.Parent.RegisterChildProof("other", c.Document), c.Parent.RemoveChildProof("leaf"),
	} {
		f.Add(env.Payload.Data.AppendCanonical(nil))
	}

	f.Add([]byte(`{"region":"a","child":"leaf","patterns":[{"name":"n","statement":"s","children":2}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		data, err := pci.Parse(text, pci.Limits{BytesMax: pci.EnvelopeBytesMax - 2<<10, DepthMax: pci.DepthMax - 2})
		if err != nil || data.Kind() != pci.ObjectKind {
			return
		}

		c := setUp(t)
		for _, actionName := range []string{
			action.ChildAnchor, action.ChildReport, action.ChildAdopt, action.ChildRegister,
			action.ChildRemove,
		} {
			s := c.Signer("a")
			if action.NeedsOperator(actionName) {
				s = c.Parent.Operator().Sender
			}
			c.Parent.Submit(s.Sign(actionName, map[string]any{}, "", func(d *pci.Draft) {
				d.Data, d.Nonce = data, fsmtest.Key(actionName).Seed()
			}))
		}

		if last := lastAnchor(c, "a"); last.Size < c.Anchored["a"] || last.Root != c.Ledger.Root(last.Size) {
			t.Errorf("the last anchor is %+v", last)
		}
		c.Parent.MustPassFsck()
	})
}

func TestAdopt_StrangerCausesNoParseOfActiveDocument(t *testing.T) {
	r := New(t, fsmtest.New(1, 1))
	c := r.RegisterChild("leaf", 1, fsmtest.DefaultRules)
	c.Cosign["a"] = fsmtest.Key("stranger")
	proof := c.AdoptProof("a", &entry.Adoption{Document: []byte(`{"version":2}`)})
	document := c.Document.Canonical()

	parsing := testing.AllocsPerRun(1, func() { _, _ = federation.Parse(document) })
	refusing := testing.AllocsPerRun(1, func() { r.MustDenyAs(children.ReasonAdoption, WithoutEntry, proof) })
	if refusing >= parsing {
		t.Errorf("the refusal took %.0f allocations, want fewer than the %.0f of parsing", refusing, parsing)
	}
}
