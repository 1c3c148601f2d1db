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
)

// child is a generated federation with the region in which it is registered.
type child struct {
	*fsmtest.Child
	r *rig
}

// byOperator signs with a nonce that no earlier call has used.
func (r *rig) byOperator(action string, data map[string]any) *pci.Envelope {
	return r.operator().Sign(action, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprint("operator ", r.index)).Seed()
	})
}

// registration does not check the size of the document, unlike [entry.RegisterChildData].
func (r *rig) registration(name string, d *federation.Document) *pci.Envelope {
	r.t.Helper()
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	if err != nil {
		r.t.Fatal(err)
	}
	return r.byOperator(action.ChildRegister, map[string]any{"region": "a", "child": name, "document": document})
}

func (r *rig) removal(name string) *pci.Envelope {
	return r.byOperator(action.ChildRemove, map[string]any{"region": "a", "child": name})
}

func (r *rig) child(name string, regions int, change ...func(*federation.Document)) child {
	r.t.Helper()
	c := child{fsmtest.NewChild(name, regions, change...), r}
	r.want(pci.Success, r.registration(name, c.Document))
	return c
}

// refusedAs submits a proof that must be refused for a reason, with or without an entry.
func (r *rig) refusedAs(reason string, hasEntry bool, env *pci.Envelope) fsm.Receipt {
	r.t.Helper()
	size := r.size()
	rec := r.submit(env)[0]
	if rec.Accepted() || rec.Reason != reason || rec.HasEntry != hasEntry || (r.size() > size) != hasEntry || strings.Contains(rec.Message(), reason) {
		r.t.Fatalf("%s: %v %q (%s), entry: %t; want the reason %s with a sentence, entry: %t",
			env.Payload.Action, rec.Code, rec.Reason, rec.Message(), rec.HasEntry, reason, hasEntry)
	}
	return rec
}

const withEntry, withoutEntry = true, false

func (c child) as(region string) *fsmtest.Sender { return c.Sender(region, c.r.fed.Document, c.r.now) }

func (c child) next(region string) *pci.Envelope {
	return c.Anchor(region, c.r.fed.Document, "a", c.r.now)
}

func (c child) anchors(region string, certificate []byte, proof []merkle.Hash) *pci.Envelope {
	return c.as(region).Sign(action.ChildAnchor, entry.AnchorData("a", c.Name, certificate, proof), "")
}

func (c child) last(region string) children.Anchor {
	c.r.t.Helper()
	got, err := c.r.view().Children().Get(c.Name)
	if err != nil {
		c.r.t.Fatal(err)
	}
	return got.Regions[slices.IndexFunc(got.Regions, func(r children.Region) bool { return r.Name == region })].Anchor
}

// adoption returns the next document, with the signatures of the fewest regions, or of the operator of the only one.
func (c child) adoption(change func(*federation.Document)) (*fsmtest.Federation, *entry.Adoption) {
	next := c.Next(change)
	a := &entry.Adoption{Version: next.Document.Version, Document: next.Document.Canonical()}
	if n := len(c.Document.Regions); n > 1 {
		v := federation.Vote{Version: a.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
		a.Decision = &federation.Decision{
			Version:      v.Version,
			Round:        1,
			Digest:       v.Digest,
			Endorsements: endorse(c.Federation, v, c.Document.RegionNames()[:federation.DecisionQuorum(n)]...),
		}
	} else {
		a.Proof = c.Operator("a", c.r.now).Sign(action.FederationAdopt, next.Adopts(), "")
	}

	return next, a
}

func (c child) brings(region string, a *entry.Adoption) *pci.Envelope {
	c.r.t.Helper()
	data, err := entry.AdoptChildData("a", c.Name, a)
	if err != nil {
		c.r.t.Fatal(err)
	}
	return c.as(region).Sign(action.ChildAdopt, data, "")
}

// adopt changes the child's document, here and in the parent. The keys in the maps change only afterward.
func (c child) adopt(change func(*federation.Document)) {
	c.r.t.Helper()
	next, a := c.adoption(change)
	c.r.want(pci.Success, c.brings("a", a))
	c.Federation = next
	for _, r := range next.Document.Regions {
		if label := fmt.Sprint(r.Name, next.Document.Version); r.CosignKey == fsmtest.Key(label+"cosign").Public() {
			c.LogKeys[r.Name], c.Cosign[r.Name] = fsmtest.Key(label+"log"), fsmtest.Key(label+"cosign")
		}
	}
}

func freshKeys(d *federation.Document, region string) (log, cosign federation.Key) {
	label := fmt.Sprint(region, d.Version)
	return fsmtest.Key(label + "log").Public(), fsmtest.Key(label + "cosign").Public()
}

func rekeyed(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		r, _ := d.Region(region)
		log, cosign := freshKeys(d, region)
		d.SetKeys(r, log, cosign)
	}
}

func dropped(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Regions = slices.DeleteFunc(d.Regions, func(r federation.Region) bool { return r.Name == region })
	}
}

// begun adds a region, or replaces it by its next generation.
func begun(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		dropped(region)(d)
		r := federation.Region{
			Name:       region,
			Generation: d.Version,
			Operators:  []federation.Key{fsmtest.Key(region + " operator").Public()},
			Voters:     []federation.Voter{{Name: region + "-1", NodeKey: fsmtest.Key(region + " node").Public()}},
		}
		r.LogKey, r.CosignKey = freshKeys(d, region)
		d.Regions = append(d.Regions, r)
		slices.SortFunc(d.Regions, func(x, y federation.Region) int { return strings.Compare(x.Name, y.Name) })
	}
}

func unchanged(*federation.Document) {}

func TestAnchorsAreRecorded(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c, _, _ := r.child("leaf", 4), r.child("leaf.2", 1), r.child("bud", 1)
	var rec fsm.Receipt
	for range 3 {
		r.now += 1000
		rec = r.want(pci.Success, c.next("b"))
		r.sealed()
		r.open() // nothing is only in memory
	}

	size := c.Anchored["b"]
	if got, want := c.last("b"), (children.Anchor{Origin: "leaf/b", Size: size, Root: c.Ledger.Root(size), Index: rec.Index, TimeMillis: r.now}); got != want {
		t.Errorf("the last anchor is %+v, want %+v", got, want)
	}
	if got := c.last("a"); got != (children.Anchor{Origin: "leaf/a"}) {
		t.Errorf("a region without anchors has %+v", got)
	}

	refused := r.refusedAs("anchor-certificate-invalid", withEntry, c.anchors("b", []byte("no note"), nil))
	v := r.view()
	for index := range r.size() {
		e, err := v.Entry(index)
		if err != nil {
			t.Fatal(err)
		}
		name, note, ok := entry.ReadAnchor(e)
		if ok != (index > rec.Index-3 && index < refused.Index) || index == rec.Index && (name != "leaf" || !bytes.Equal(note, c.Certificate("b", size, c.Ledger.Root(size), r.now))) {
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
	r.checked()
}

// TestAnchoredLedgersOnlyGrow gives the attacker all keys of the child.
func TestAnchoredLedgersOnlyGrow(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c, other := r.child("leaf", 4), r.child("other", 4)
	r.refusedAs("anchor-not-extending", withEntry, c.anchors("a", c.Certificate("a", 9, c.Ledger.Root(9), r.now), c.Ledger.Consistency(3, 9)))
	r.want(pci.Success, c.next("a"))
	was := c.last("a")
	size := c.Anchored["a"]
	fork := fsmtest.Sparse{7: []byte("rewritten")}
	of := func(f *fsmtest.Federation, region string, l fsmtest.Sparse, size int64) []byte {
		return f.Certificate(region, size, l.Root(size), r.now)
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
			of(c.Next(unchanged), "a", c.Ledger, size+9), proof,
		},
	} {
		t.Log(tc.name)
		r.refusedAs(tc.reason, withEntry, c.anchors("a", tc.certificate, tc.proof))
	}

	data := entry.AnchorData("a", "leaf", good, proof)
	r.refusedAs("anchor-of-another-ledger", withEntry, c.as("b").Sign(action.ChildAnchor, data, ""))
	for _, s := range []*fsmtest.Sender{other.as("a"), r.registered("alice"), r.operator().Sender} {
		r.refusedAs("children-only", withoutEntry, s.Sign(action.ChildAnchor, data, ""))
	}

	for _, s := range []*fsmtest.Sender{other.as("a"), c.as("b")} {
		r.refusedAs("child-key-differs", withoutEntry, s.Sign(action.ChildAnchor, data, "", func(d *pci.Draft) {
			d.AgentID = entry.ChildAgent("leaf", "a")
		}))
	}

	if got := c.last("a"); got != was {
		t.Fatalf("refusals changed the last anchor from %+v to %+v", was, got)
	}

	r.want(pci.Success, c.anchors("a", good, proof))
	r.checked()
}

func TestChildChangesItsKeys(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c := r.child("leaf", 4)
	r.want(pci.Success, c.next("b"))
	_, a := c.adoption(rekeyed("b"))
	few, swapped, signed := *a, *a, *a
	few.Decision = &federation.Decision{Round: 1, Endorsements: a.Decision.Endorsements[1:]}
	swapped.Document = c.Next(rekeyed("c")).Document.Canonical()
	signed.Decision, signed.Proof = nil, c.Operator("a", r.now).Sign(action.FederationAdopt, c.Next(rekeyed("b")).Adopts(), "")
	for _, bad := range []*entry.Adoption{&few, &swapped, &signed, {Document: a.Document}} {
		r.refusedAs("child-adoption-invalid", withEntry, c.brings("a", bad))
	}

	thief := fsmtest.NewChild("leaf", 4) // has the old keys
	c.adopt(rekeyed("b"))
	r.refusedAs("child-version-not-next", withoutEntry, c.brings("c", a))
	size := c.Anchored["b"]
	root, proof := c.Ledger.Root(size+1), c.Ledger.Consistency(size, size+1)
	r.refusedAs("anchor-document-differs", withEntry, c.anchors("b", thief.Certificate("b", size+1, root, r.now), proof))
	thief.Document = c.Document
	r.refusedAs("anchor-certificate-invalid", withEntry, c.anchors("b", thief.Certificate("b", size+1, root, r.now), proof))
	r.refusedAs("anchor-certificate-invalid", withEntry, c.anchors("a", thief.Certificate("a", 1, root, r.now), nil)) // b has cosigned
	r.refusedAs("child-key-differs", withoutEntry, child{thief, r}.anchors("b", c.Certificate("b", size+1, root, r.now), proof))
	if v := r.view(); v.Children().HasKey("leaf", "b", thief.Cosign["b"].Public()) || !v.Children().HasKey("leaf", "b", c.Cosign["b"].Public()) {
		t.Error("IsChildKey does not follow the adoption")
	}
	r.refusedAs("anchor-not-extending", withEntry, c.anchors("b", c.Certificate("b", size+1, merkle.Hash{1}, r.now), nil))
	r.want(pci.Success, c.next("b"))
	r.checked()
}

// The only region of a child has lost the key that its parent knows, so it brings its documents under the newest one.
func TestLoneRegionChangesItsKeys(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c, several := r.child("leaf", 1), r.child("other", 2)
	next, second := c.adoption(unchanged)
	c.Federation = next
	next, third := c.adoption(rekeyed("a"))
	c.Federation = next
	c.LogKeys["a"], c.Cosign["a"] = fsmtest.Key("a3log"), fsmtest.Key("a3cosign")
	r.refusedAs("child-key-differs", withoutEntry, c.next("a"))
	clear(c.Anchored)

	state := r.plainState()
	forged := *second
	forged.Proof = c.Keyholder(fsmtest.Key("stranger"), r.now).Sign(action.FederationAdopt, map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", federation.DigestOf(second.Document))}, "")
	r.refusedAs("child-adoption-invalid", withoutEntry, c.brings("a", &forged))
	r.refusedAs("child-version-not-next", withoutEntry, c.brings("a", third))
	if r.plainState() != state {
		t.Error("a stranger has changed the state")
	}
	r.want(pci.Success, c.brings("a", second))
	r.want(pci.Success, c.brings("a", third))
	r.want(pci.Success, c.next("a"))

	_, a := several.adoption(unchanged)
	several.Cosign["a"] = fsmtest.Key("stranger")
	r.refusedAs("child-key-differs", withoutEntry, several.brings("a", a))
	r.checked()
}

// A parent does not follow a restart, even if it has seen the remaining region alone before.
func TestOneRegionCannotTakeOverAChild(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	takeOver := func(c child) *pci.Envelope {
		next := c.Next(dropped("b"))
		proof := c.Keyholder(fsmtest.Key("a-recovery"), r.now).Sign(action.FederationAdopt, next.Restarts(), "")
		return c.brings("a", &entry.Adoption{Document: next.Document.Canonical(), Proof: proof})
	}
	r.refusedAs("child-adoption-invalid", withEntry, takeOver(r.child("pair", 1, withRecoveryKeyOfA, fsmtest.Later(2), begun("b"))))
	c := r.child("alone", 1, withRecoveryKeyOfA)
	c.adopt(begun("b"))
	r.refusedAs("child-adoption-invalid", withEntry, takeOver(c))
}

func TestNewGenerationNeedsANewName(t *testing.T) {
	for name, changes := range map[string][]func(*federation.Document){
		"replaced":          {begun("d")},
		"removed and added": {dropped("d"), begun("d")},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, fsmtest.New(1, 3))
			c := r.child("leaf", 4)
			r.want(pci.Success, c.next("d"))
			was := c.last("d")
			for _, change := range changes {
				c.adopt(change)
				if _, listed := c.Document.Region("d"); !listed {
					r.refusedAs("child-key-differs", withoutEntry, c.anchors("d", nil, nil))
				}
			}
			clear(c.Anchored)
			if rec := r.refusedAs("anchor-of-another-generation", withEntry, c.next("d")); !strings.Contains(rec.Message(), "Register the child again") {
				t.Errorf("the message is %q", rec.Message())
			}
			if got := c.last("d"); got != was {
				t.Errorf("the last anchor is %+v, was %+v", got, was)
			}
			r.want(pci.Success, c.next("a"))

			clear(c.Anchored)
			c.Name = "leaf-2" // the other regions keep their keys
			r.want(pci.Success, r.registration(c.Name, c.Document))
			r.want(pci.Success, c.next("d"))
			r.want(pci.Success, c.next("a"))
			r.checked()
		})
	}
}

func TestNameOfAChildIsNeverReused(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c, alice := r.child("leaf", 2), r.registered("alice")
	r.want(pci.Success, c.next("a"))
	was := c.last("a")
	r.refusedAs("child-exists", withEntry, r.registration("leaf", fsmtest.NewChild("other", 1).Document))
	r.refusedAs("operators-only", withEntry, alice.Sign(action.ChildRemove, map[string]any{"region": "a", "child": "leaf"}, ""))
	r.refusedAs("operators-only", withEntry, fsmtest.NewChild("other", 1).Register(alice, "a"))
	r.refusedAs("child-unknown", withEntry, r.removal("other"))
	r.want(pci.Success, r.removal("leaf"))
	r.refusedAs("child-removed", withEntry, r.removal("leaf"))
	r.refusedAs("child-removed", withoutEntry, c.next("a"))
	r.refusedAs("child-exists", withEntry, r.registration("leaf", c.Document))
	if got, err := r.view().Children().Get("leaf"); err != nil || !got.Removed || c.last("a") != was || r.view().Children().HasKey("leaf", "a", c.Cosign["a"].Public()) {
		t.Errorf("the removed child is %+v, %v", got, err)
	}
	r.checked()
}

func TestChildCannotBeItsOwnParent(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	r.refusedAs("child-is-parent", withEntry, r.registration("self", r.fed.Document))
	// The parent registers its next document, and then adopts it.
	next := r.fed.Next(rekeyed("a"))
	r.want(pci.Success, r.registration("self", next.Document))
	r.adopt(next)
	c := child{fsmtest.NewChild("self", 1), r}
	c.Document, c.LogKeys["a"], c.Cosign["a"] = next.Document, fsmtest.Key("a2log"), fsmtest.Key("a2cosign")
	r.refusedAs("child-is-parent", withoutEntry, c.next("a"))
}

// Region d of a child names a key of the parent as its cosign key. Nobody has to prove that it owns a key.
func TestOneRegionCannotEndAllAnchors(t *testing.T) {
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
			r := newRig(t, fed)
			r.registered("alice")
			c := r.child("leaf", 4, func(d *federation.Document) { d.Name = fed.Document.Name })
			c.adopt(func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key("log").Public(), key) })
			for _, region := range []string{"a", "b", "c"} {
				r.want(pci.Success, c.next(region))
			}
			r.want(pci.Success, r.registration("again", c.Document))

			c.adopt(rekeyed("d"))
			for _, region := range c.Document.RegionNames() {
				r.want(pci.Success, c.next(region))
			}
			r.checked()
		})
	}
}

// Another region of the parent names the cosign keys of a child as those of its operators.
func TestAParentsOtherRegionCannotEndAnchors(t *testing.T) {
	c := fsmtest.NewChild("leaf", 1)
	r := newRig(t, fsmtest.New(2, 1, func(d *federation.Document) {
		d.Regions[1].Operators = []federation.Key{c.Cosign["a"].Public()}
	}))
	r.want(pci.Success, r.registration("leaf", c.Document))
	r.want(pci.Success, child{c, r}.next("a"))
}

func TestChildGetsNothingOfAgents(t *testing.T) {
	for _, fed := range []*fsmtest.Federation{fsmtest.New(1, 3, fsmtest.Market), fsmtest.New(1, 3, fsmtest.OpenRegistration)} {
		r := newRig(t, fed)
		c := r.child("leaf", 4)
		sibling := r.child("sibling", 4)
		alice := r.registered("alice")
		id := entry.ChildAgent("leaf", "a")
		r.want(pci.Success, alice.Sign("session.open", open("s", id), ""))
		for _, d := range validData() {
			if strings.HasPrefix(d.action, "child.") && !action.NeedsOperator(d.action) ||
				strings.HasPrefix(d.action, "market.") && fed.Document.Regions[0].Market == nil {
				continue
			}
			if rec := r.want(pci.RejectRoleViolation, c.as("a").Sign(d.action, d.required, "")); rec.HasEntry {
				t.Errorf("%s of a child has an entry", d.action)
			}
		}
		if _, err := r.view().Registry().AgentByKey(c.Cosign["a"].Public()); !errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("the key of a child would let it read as an agent: %v", err)
		}

		// Nobody else gets or revokes the id of a child's agent.
		r.refusedAs("children-only", withoutEntry, fed.Agent(entry.ChildAgent("later", "a"), r.now).Sign("session.open", open("t"), ""))
		r.want(pci.RejectSchema, r.byOperator("agent.register", register(entry.ChildAgent("later", "a"), hexKey("k"), "o")))
		r.want(pci.RejectSchema, r.byOperator("agent.revoke", map[string]any{"region": "a", "agent_id": id}))

		// A child does not take the key of an agent by listing it, and it does not reserve the keys that it lists.
		lists := func(key federation.Key) func(*federation.Document) {
			return func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key(key.String()).Public(), key) }
		}
		c.adopt(lists(alice.Key.Public()))
		if agent, err := r.view().Registry().AgentByKey(alice.Key.Public()); err != nil || agent.ID != "alice" {
			t.Errorf("after a child has listed the key of alice, it belongs to %+v (%v)", agent, err)
		}
		c.adopt(lists(fsmtest.Key("agent-bob").Public()))
		bob := r.registered("bob")
		c.adopt(lists(fsmtest.Key("b2cosign").Public()))
		sibling.adopt(rekeyed("b"))
		r.want(pci.Success, r.removal("leaf"))
		r.want(pci.Success, sibling.next("b"))
		r.want(pci.Success, alice.Sign("session.open", open("s1"), ""))
		r.want(pci.Success, bob.Sign("session.open", open("s2"), ""))
		r.checked()
	}
}

// FuzzChildProof sends any data as a child's region or as an operator. No data may stop the machine or replace an
// anchor by a fork.
func FuzzChildProof(f *testing.F) {
	setUp := func(t testing.TB) child {
		c := newRig(t, fsmtest.New(1, 1)).child("leaf", 2)
		c.r.want(pci.Success, c.next("a"))
		return c
	}

	c := setUp(f)
	_, a := c.adoption(rekeyed("b"))
	for _, env := range []*pci.Envelope{
		c.next("a"), c.brings("a", a), c.r.registration("other", c.Document), c.r.removal("leaf"),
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
			s := c.as("a")
			if action.NeedsOperator(actionName) {
				s = c.r.operator().Sender
			}
			c.r.submit(s.Sign(actionName, map[string]any{}, "", func(d *pci.Draft) {
				d.Data, d.Nonce = data, fsmtest.Key(actionName).Seed()
			}))
		}

		if last := c.last("a"); last.Size < c.Anchored["a"] || last.Root != c.Ledger.Root(last.Size) {
			t.Errorf("the last anchor is %+v", last)
		}
		c.r.checked()
	})
}

func TestAStrangerDoesNotMakeAParentParseTheChildsDocument(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1))
	c := r.child("leaf", 1, fsmtest.DefaultRules)
	c.Cosign["a"] = fsmtest.Key("stranger")
	proof := c.brings("a", &entry.Adoption{Document: []byte(`{"version":2}`)})
	document := c.Document.Canonical()

	parsing := testing.AllocsPerRun(1, func() { _, _ = federation.Parse(document) })
	refusing := testing.AllocsPerRun(1, func() { r.refusedAs(children.ReasonAdoption, withoutEntry, proof) })
	if refusing >= parsing {
		t.Errorf("the refusal took %.0f allocations, want fewer than the %.0f of parsing", refusing, parsing)
	}
}
