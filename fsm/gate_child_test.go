package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// TestShare_LimitsBytesAndSignaturesOfOneRegion lets one region send as much as it can for three minutes, while another anchors
// every ten seconds.
func TestShare_LimitsBytesAndSignaturesOfOneRegion(t *testing.T) {
	const regions, minutes = 32, 3
	quorum := int64(federation.Quorum(regions))
	for name, tc := range map[string]struct {
		signatures int64 // that one proof may cause to be checked
		proof      func(c Child) *pci.Envelope
	}{
		"accepted anchors": {quorum + 1, func(c Child) *pci.Envelope { return c.NextAnchorProof("r000") }},
		"refused anchors":  {quorum + 1, func(c Child) *pci.Envelope { return c.AnchorProof("r000", nil, nil) }},
		"refused claims": {quorum + 1, func(c Child) *pci.Envelope {
			return c.Signer("r000").Sign(action.ChildAnchor, entry.AnchorData("a", "leaf", nil, nil), "", func(d *pci.Draft) {
				d.PolicyHash = ""
			})
		}},
		"refused adoptions": {
			65,
			func(c Child) *pci.Envelope {
				return c.AdoptProof("r000", &entry.Adoption{Document: []byte(`{"version":2}`)})
			},
		},
		"large refusals": {
			1, func(c Child) *pci.Envelope { return c.AnchorProof("r000", []byte(strings.Repeat("\x01", 7000)), nil) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := New(t, fsmtest.New(1, 3, fsmtest.Lenient))
			c := r.RegisterChild("leaf", regions)
			var entries, bytes, largest int64
			for ; r.Now <= Start+minutes*Minute; r.Now += 10_000 {
				for {
					anchored := c.Anchored["r000"]
					rec := r.Submit(tc.proof(c))[0]
					if !rec.HasEntry {
						if rec.Code != pci.RejectRateLimited || rec.Reason != children.ReasonQuota || int64(rec.Agent.Until) <= r.Now {
							t.Fatalf("the limit is reported as %+v", rec)
						}
						c.Anchored["r000"] = anchored
						break
					}

					entry, err := r.View().Ledger().Entry(rec.Index)
					if err != nil || entries > 100 {
						t.Fatalf("after %d entries: %v", entries, err)
					}

					entries++
					bytes += int64(len(entry))
					largest = max(largest, int64(len(entry)))
				}
				r.SubmitExpect(pci.Success, c.NextAnchorProof("r001"))
			}

			// The region had saved up one minute, and its last proof may exceed the share.
			const bytesMax, signaturesMax = (minutes + 1) * children.BytesPerMinute / regions, (minutes + 1) * children.SignaturesPerMinute / regions
			signatures := entries * tc.signatures
			if bytes > bytesMax+largest || signatures > signaturesMax+tc.signatures || bytes < bytesMax*9/10 && signatures < signaturesMax*9/10 {
				t.Errorf("the region got %d bytes and %d signatures, want about %d or %d",
					bytes, signatures, bytesMax, signaturesMax)
			}
			r.MustPassFsck()
		})
	}
}

func TestShare_LetsSmallChildAnchorEverySecond(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 7)
	for saved := true; saved; { // uses up what the region had saved
		saved = r.Submit(c.AnchorProof("a", nil, nil))[0].HasEntry
	}
	for range 60 {
		r.Now += 1000
		r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	}
}

func TestAdopt_IsLimitedPerDay(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 2)
	for range children.AdoptionsPerDay {
		r.Now += 10_000
		r.MustDenyAs("child-adoption-invalid", WithEntry, c.AdoptProof("b", &entry.Adoption{Document: c.Document.Next().Canonical()})) // does not count
		c.Adopt(NoChange)
	}

	_, a := c.NextAdoption(NoChange)
	r.MustDenyAs("child-adoptions-spent", WithoutEntry, c.AdoptProof("b", a))
	r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	r.Now += Day
	c.Adopt(NoChange)
	r.MustPassFsck()
}

func TestChild_LimitsRegions(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	r.MustDenyAs("child-too-large", WithEntry, r.RegisterChildProof("large", fsmtest.NewChild("large", entry.ChildRegionsMax+1).Document))
	c := r.RegisterChild("leaf", 2)
	for i := 2; i < children.RegionsEverMax; i++ {
		r.Now += Hour
		c.Adopt(beginGeneration(fmt.Sprint("z", i)))
		c.Adopt(RemoveRegion(fmt.Sprint("z", i)))
	}

	// The parent follows the documents with one more region, which alone cannot anchor.
	for _, change := range []func(*federation.Document){beginGeneration("z"), RekeyRegion("z")} {
		r.Now += Hour
		c.Adopt(change)
		r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
		r.MustDenyAs(children.ReasonKey, WithoutEntry, c.NextAnchorProof("z"))
	}
	if child, err := r.View().Children().Get("leaf"); err != nil || len(child.Regions) != children.RegionsEverMax {
		t.Errorf("the parent has %+v (%v), want %d regions", child, err, children.RegionsEverMax)
	}
	r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
}

// TestChild_LargestFitsInEnvelopes uses the most regions, the longest names and the largest document.
func TestChild_LargestFitsInEnvelopes(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	long := strings.Repeat("x", 59)
	c := Child{Child: fsmtest.NewChild(long+"leaf", entry.ChildRegionsMax, fsmtest.Later(1<<52)), Parent: r}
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
	_, a := c.NextAdoption(NoChange)
	r.SubmitExpect(pci.Success, c.AdoptProof(long+"r001", a))

	c.Document.Regions[2].Voters[0].Name += "x"
	r.MustDenyAs("child-too-large", WithEntry, r.RegisterChildProof("large", c.Document))
	if _, err := entry.RegisterChildData("a", "large", c.Document); err == nil {
		t.Error("RegisterChildData accepts a document that is too large")
	}
}

func TestRegister_LimitsChildren(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	d := fsmtest.NewChild("leaf", 1).Document
	for i := range children.Max {
		r.SubmitExpect(pci.Success, r.RegisterChildProof(fmt.Sprint(i), d))
	}
	r.MustDenyAs("too-many-children", WithEntry, r.RegisterChildProof("leaf", d))
	r.SubmitExpect(pci.Success, r.RemoveChildProof("7"))
	r.SubmitExpect(pci.Success, r.RegisterChildProof("leaf", d))
}

// A child of one region uses up its share, and goes on with new keys. A node charges the source for every refusal but
// RATE_LIMITED.
func TestShare_UnknownKeyIsNeverMerelyRateLimited(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Lenient))
	c := r.RegisterChild("leaf", 1)
	bad := &entry.Adoption{Document: []byte(`{"version":2}`)}
	for r.Submit(c.AdoptProof("a", bad))[0].HasEntry {
		continue
	}
	r.MustDenyAs(children.ReasonQuota, WithoutEntry, c.AdoptProof("a", bad))
	c.Cosign["a"] = fsmtest.Key("stranger")
	r.MustDenyAs(children.ReasonKey, WithoutEntry, c.AdoptProof("a", bad))
}

// Anybody may send the adoption of a child of one region. A document with thousands of faults takes milliseconds to
// parse.
func TestAdopt_StrangerCausesNoParseOfNextDocument(t *testing.T) {
	const faults = 4000
	r := New(t, fsmtest.New(1, 1))
	c := r.RegisterChild("leaf", 1)
	_, genuine := c.NextAdoption(NoChange)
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
		if n := testing.AllocsPerRun(1, func() { r.MustDenyAs(children.ReasonAdoption, WithoutEntry, env) }); n > faults {
			t.Errorf("with %s, the refusal took %.0f allocations: the document was parsed", name, n)
		}
	}
}

func TestRegisterAndRemove_NeedCosigners(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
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
