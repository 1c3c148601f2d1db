package children_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegister_NeverReusesName(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c, alice := r.RegisterChild("leaf", 2), r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	was := lastAnchor(c, "a")
	r.MustDenyAs("child-exists", fsmrig.WithEntry, r.RegisterChildProof("leaf", fsmtest.NewChild("other", 1).Document))
	r.MustDenyAs("operators-only", fsmrig.WithEntry, alice.Sign(action.ChildRemove, map[string]any{"region": "a", "child": "leaf"}, ""))
	r.MustDenyAs("operators-only", fsmrig.WithEntry, fsmtest.NewChild("other", 1).Register(alice, "a"))
	r.MustDenyAs("child-unknown", fsmrig.WithEntry, r.RemoveChildProof("other"))
	r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
	r.MustDenyAs("child-removed", fsmrig.WithEntry, r.RemoveChildProof("leaf"))
	r.MustDenyAs("child-removed", fsmrig.WithoutEntry, c.NextAnchorProof("a"))
	r.MustDenyAs("child-exists", fsmrig.WithEntry, r.RegisterChildProof("leaf", c.Document))
	if got, err := r.View().Children().Get("leaf"); err != nil || !got.Removed || lastAnchor(c, "a") != was || r.View().Children().HasKey("leaf", "a", c.Cosign["a"].Public()) {
		t.Errorf("the removed child is %+v, %v", got, err)
	}
	r.MustPassFsck()
}

func TestRegister_ChildCannotBeOwnParent(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.MustDenyAs("child-is-parent", fsmrig.WithEntry, r.RegisterChildProof("self", r.Fed.Document))
	// The parent registers its next document, and then adopts it.
	next := r.Fed.Next(fsmrig.RekeyRegion("a"))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("self", next.Document))
	r.Adopt(next)
	c := fsmrig.Child{Child: fsmtest.NewChild("self", 1), Parent: r}
	c.Document, c.LogKeys["a"], c.Cosign["a"] = next.Document, fsmtest.Key("a2log"), fsmtest.Key("a2cosign")
	r.MustDenyAs("child-is-parent", fsmrig.WithoutEntry, c.NextAnchorProof("a"))
}

func TestRegister_LimitsChildren(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	d := fsmtest.NewChild("leaf", 1).Document
	for i := range children.Max {
		r.SubmitExpect(pci.Success, r.RegisterChildProof(fmt.Sprint(i), d))
	}
	r.MustDenyAs("too-many-children", fsmrig.WithEntry, r.RegisterChildProof("leaf", d))
	r.SubmitExpect(pci.Success, r.RemoveChildProof("7"))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("leaf", d))
}

func TestRegisterAndRemove_NeedCosigners(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
	register, err := entry.RegisterChildData("a", "leaf", fsmtest.NewChild("leaf", 1).Document)
	if err != nil {
		t.Fatal(err)
	}

	for _, step := range []struct {
		actionName string
		data       map[string]any
	}{{action.ChildRegister, register}, {action.ChildRemove, map[string]any{"region": "a", "child": "leaf"}}} {
		r.SubmitExpect(pci.RejectRoleViolation, r.OperatorProof(step.actionName, step.data))
		if err := r.Fed.Document.Cosign("a", step.actionName, step.data, &federation.Cosigners{AtMillis: r.Now}, fsmtest.Key("a-bob")); err != nil {
			t.Fatal(err)
		}
		r.SubmitExpect(pci.Success, r.OperatorProof(step.actionName, step.data))
	}

	r.MustPassFsck()
}

func TestChild_LimitsRegions(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.MustDenyAs("child-too-large", fsmrig.WithEntry, r.RegisterChildProof("large", fsmtest.NewChild("large", entry.ChildRegionsMax+1).Document))
	c := r.RegisterChild("leaf", 2)
	for i := 2; i < children.RegionsEverMax; i++ {
		r.Now += fsmrig.Hour
		c.Adopt(beginGeneration(fmt.Sprint("z", i)))
		c.Adopt(fsmrig.RemoveRegion(fmt.Sprint("z", i)))
	}

	// The parent follows the documents with one more region, which alone cannot anchor.
	for _, change := range []func(*federation.Document){beginGeneration("z"), fsmrig.RekeyRegion("z")} {
		r.Now += fsmrig.Hour
		c.Adopt(change)
		r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
		r.MustDenyAs(children.ReasonKey, fsmrig.WithoutEntry, c.NextAnchorProof("z"))
	}
	if child, err := r.View().Children().Get("leaf"); err != nil || len(child.Regions) != children.RegionsEverMax {
		t.Errorf("the parent has %+v (%v), want %d regions", child, err, children.RegionsEverMax)
	}
	r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
}

// TestChild_LargestFitsInEnvelopes uses the most regions, the longest names and the largest document.
func TestChild_LargestFitsInEnvelopes(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	long := strings.Repeat("x", 59)
	c := fsmrig.Child{Child: fsmtest.NewChild(long+"leaf", entry.ChildRegionsMax, fsmtest.Later(1<<52)), Parent: r}
	for i := range c.Document.Regions {
		region := &c.Document.Regions[i]
		c.LogKeys[long+region.Name], c.Cosign[long+region.Name] = c.LogKeys[region.Name], c.Cosign[region.Name]
		region.Name, region.Generation = long+region.Name, 1<<52
	}
	for i := 0; len(c.Document.Canonical()) < entry.ChildDocumentBytesMax-70; i++ {
		region := &c.Document.Regions[i%entry.ChildRegionsMax]
		region.Operators = append(region.Operators, fsmtest.Key(fmt.Sprint(i)).Public())
		slices.SortFunc(region.Operators, federation.Key.Compare)
	}
	c.Document.Regions[1].Voters[0].Name += strings.Repeat("x", entry.ChildDocumentBytesMax-len(c.Document.Canonical()))
	r.SubmitExpect(pci.Success, c.Register(r.Operator().Sender, "a"))
	r.SubmitExpect(pci.Success, c.NextAnchorProof(long+"r000"))
	r.SubmitExpect(pci.Success, c.NextAnchorProof(long+"r000"))
	_, a := c.NextAdoption(fsmrig.NoChange)
	r.SubmitExpect(pci.Success, c.AdoptProof(long+"r001", a))

	c.Document.Regions[2].Voters[0].Name += "x"
	r.MustDenyAs("child-too-large", fsmrig.WithEntry, r.RegisterChildProof("large", c.Document))
	if _, err := entry.RegisterChildData("a", "large", c.Document); err == nil {
		t.Error("RegisterChildData accepts a document that is too large")
	}
}

func TestAdopt_ChangesKeys(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 4)
	r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
	_, a := c.NextAdoption(fsmrig.RekeyRegion("b"))
	few, swapped, signed := *a, *a, *a
	few.Decision = &federation.Decision{Round: 1, Endorsements: a.Decision.Endorsements[1:]}
	swapped.Document = c.Next(fsmrig.RekeyRegion("c")).Document.Canonical()
	signed.Decision, signed.Proof = nil, c.Operator("a", r.Now).Sign(action.FederationAdopt, c.Next(fsmrig.RekeyRegion("b")).Adopts(), "")
	for _, bad := range []*entry.Adoption{&few, &swapped, &signed, {Document: a.Document}} {
		r.MustDenyAs("child-adoption-invalid", fsmrig.WithEntry, c.AdoptProof("a", bad))
	}

	thief := fsmtest.NewChild("leaf", 4) // has the old keys
	c.Adopt(fsmrig.RekeyRegion("b"))
	r.MustDenyAs("child-version-not-next", fsmrig.WithoutEntry, c.AdoptProof("c", a))
	size := c.Anchored["b"]
	root, proof := c.Ledger.Root(size+1), c.Ledger.Consistency(size, size+1)
	r.MustDenyAs("anchor-document-differs", fsmrig.WithEntry, c.AnchorProof("b", thief.Certificate("b", size+1, root, r.Now), proof))
	thief.Document = c.Document
	r.MustDenyAs("anchor-certificate-invalid", fsmrig.WithEntry, c.AnchorProof("b", thief.Certificate("b", size+1, root, r.Now), proof))
	r.MustDenyAs("anchor-certificate-invalid", fsmrig.WithEntry, c.AnchorProof("a", thief.Certificate("a", 1, root, r.Now), nil)) // b has cosigned
	r.MustDenyAs("child-key-differs", fsmrig.WithoutEntry, fsmrig.Child{Child: thief, Parent: r}.AnchorProof("b", c.Certificate("b", size+1, root, r.Now), proof))
	if v := r.View(); v.Children().HasKey("leaf", "b", thief.Cosign["b"].Public()) || !v.Children().HasKey("leaf", "b", c.Cosign["b"].Public()) {
		t.Error("IsChildKey does not follow the adoption")
	}
	r.MustDenyAs("anchor-not-extending", fsmrig.WithEntry, c.AnchorProof("b", c.Certificate("b", size+1, merkle.Hash{1}, r.Now), nil))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("b"))
	r.MustPassFsck()
}

// The only region of a child has lost the key that its parent knows, so it brings its documents under the latest one.
func TestAdopt_SingleRegionCatchesUpWithLatestKey(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c, several := r.RegisterChild("leaf", 1), r.RegisterChild("other", 2)
	next, second := c.NextAdoption(fsmrig.NoChange)
	c.Federation = next
	next, third := c.NextAdoption(fsmrig.RekeyRegion("a"))
	c.Federation = next
	c.LogKeys["a"], c.Cosign["a"] = fsmtest.Key("a3log"), fsmtest.Key("a3cosign")
	r.MustDenyAs("child-key-differs", fsmrig.WithoutEntry, c.NextAnchorProof("a"))
	clear(c.Anchored)

	state := check.Must(r.Machine.StateRoot())
	forged := *second
	forged.Proof = c.Keyholder(fsmtest.Key("stranger"), r.Now).Sign(action.FederationAdopt, map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", federation.DigestOf(second.Document))}, "")
	r.MustDenyAs("child-adoption-invalid", fsmrig.WithoutEntry, c.AdoptProof("a", &forged))
	r.MustDenyAs("child-version-not-next", fsmrig.WithoutEntry, c.AdoptProof("a", third))
	if check.Must(r.Machine.StateRoot()) != state {
		t.Error("a stranger has changed the state")
	}
	r.SubmitExpect(pci.Success, c.AdoptProof("a", second))
	r.SubmitExpect(pci.Success, c.AdoptProof("a", third))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))

	_, a := several.NextAdoption(fsmrig.NoChange)
	several.Cosign["a"] = fsmtest.Key("stranger")
	r.MustDenyAs("child-key-differs", fsmrig.WithoutEntry, several.AdoptProof("a", a))
	r.MustPassFsck()
}

func TestAdopt_SingleRegionMayUseUnlistedKey(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("alone", 1)
	next, adoption := c.NextAdoption(fsmrig.RekeyRegion("a"))
	data, err := entry.AdoptChildData("a", c.Name, adoption)
	if err != nil {
		t.Fatal(err)
	}

	sender := c.Signer("a")
	sender.Key = fsmtest.Key("unlisted")
	if rec := r.SubmitExpect(pci.Success, sender.Sign(action.ChildAdopt, data, "")); !rec.HasEntry {
		t.Errorf("adopting document %d with an unlisted key made no entry, want one", next.Document.Version)
	}
}

// A parent does not follow a restart, even if it has seen the remaining region alone before.
func TestAdopt_DeniesRestart(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	takeOver := func(c fsmrig.Child) *pci.Envelope {
		next := c.Without("b")
		proof := c.Keyholder(fsmtest.Key("a-recovery"), r.Now).Sign(action.FederationAdopt, next.Restarts(), "")
		return c.AdoptProof("a", &entry.Adoption{Document: next.Document.Canonical(), Proof: proof})
	}
	r.MustDenyAs("child-adoption-invalid", fsmrig.WithEntry, takeOver(r.RegisterChild("pair", 1, fsmrig.WithRecoveryKey, fsmtest.Later(2), beginGeneration("b"))))
	c := r.RegisterChild("alone", 1, fsmrig.WithRecoveryKey)
	c.Adopt(beginGeneration("b"))
	r.MustDenyAs("child-adoption-invalid", fsmrig.WithEntry, takeOver(c))
}

func TestAdopt_IsLimitedPerDay(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 2)
	for range children.AdoptionsPerDay {
		r.Now += 10_000
		r.MustDenyAs("child-adoption-invalid", fsmrig.WithEntry, c.AdoptProof("b", &entry.Adoption{Document: c.Document.Next().Canonical()})) // does not count
		c.Adopt(fsmrig.NoChange)
	}

	_, a := c.NextAdoption(fsmrig.NoChange)
	r.MustDenyAs("child-adoptions-spent", fsmrig.WithoutEntry, c.AdoptProof("b", a))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	r.Now += fsmrig.Day
	c.Adopt(fsmrig.NoChange)
	r.MustPassFsck()
}

func TestAdopt_StrangerCausesNoParseOfActiveDocument(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1))
	c := r.RegisterChild("leaf", 1, fsmtest.DefaultRules)
	c.Cosign["a"] = fsmtest.Key("stranger")
	proof := c.AdoptProof("a", &entry.Adoption{Document: []byte(`{"version":2}`)})
	document := c.Document.Canonical()

	parsing := testing.AllocsPerRun(1, func() { _, _ = federation.Parse(document) })
	refusing := testing.AllocsPerRun(1, func() { r.MustDenyAs(children.ReasonAdoption, fsmrig.WithoutEntry, proof) })
	if refusing >= parsing {
		t.Errorf("the refusal took %.0f allocations, want fewer than the %.0f of parsing", refusing, parsing)
	}
}

// Anybody may send the adoption of a child of one region. A document with thousands of faults takes milliseconds to
// parse.
func TestAdopt_StrangerCausesNoParseOfNextDocument(t *testing.T) {
	const faults = 4000
	r := fsmrig.New(t, fsmtest.New(1, 1))
	c := r.RegisterChild("leaf", 1)
	_, genuine := c.NextAdoption(fsmrig.NoChange)
	var unknown strings.Builder
	for i := range faults {
		fmt.Fprintf(&unknown, `"%04d":0,`, i)
	}

	document := []byte(strings.Replace(string(genuine.Document), `"breaker":{`, `"breaker":{`+unknown.String(), 1))
	adopts := map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", federation.DigestOf(document))}
	forged := c.Operator("a", r.Now).Sign(action.FederationAdopt, adopts, "")
	forged, err := pci.DecodeCanonical([]byte(strings.Replace(string(forged.Canonical()), fmt.Sprintf("%x", forged.Signature.Value), fmt.Sprintf("%x", genuine.Proof.Signature.Value), 1)))
	if err != nil || forged.Verify() == nil {
		t.Fatalf("the proof was not forged: %v", err)
	}

	c.Cosign["a"] = fsmtest.Key("stranger")
	for name, proof := range map[string]*pci.Envelope{
		"no proof": nil, "the proof of another document": genuine.Proof, "a false signature": forged,
		"the stranger's proof": c.Keyholder(fsmtest.Key("stranger"), r.Now).Sign(action.FederationAdopt, adopts, ""),
	} {
		env := c.AdoptProof("a", &entry.Adoption{Document: document, Proof: proof})
		if n := testing.AllocsPerRun(1, func() { r.MustDenyAs(children.ReasonAdoption, fsmrig.WithoutEntry, env) }); n > faults {
			t.Errorf("with %s, the refusal took %.0f allocations: the document was parsed", name, n)
		}
	}
}

// FuzzChildProof sends any data as a child's region or as an operator. No data may stop the machine or replace an
// anchor by a fork.
func FuzzChildProof(f *testing.F) {
	setUp := func(t testing.TB) fsmrig.Child {
		c := fsmrig.New(t, fsmtest.New(1, 1)).RegisterChild("leaf", 2)
		c.Parent.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
		return c
	}

	c := setUp(f)
	_, a := c.NextAdoption(fsmrig.RekeyRegion("b"))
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
