package documents_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAdopt(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	old := r.Fed
	opened := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s1"), ""))
	next := old.Next(fsmtest.Stricter)
	capitals := next.Adopts()
	capitals["digest"] = strings.ToUpper(fmt.Sprint(capitals["digest"]))
	if rec := r.SubmitWithDocument(r.Fed.Operator("a", r.Now).Sign(action.FederationAdopt, capitals, ""), next.Document.Canonical()); rec.Code != pci.RejectSchema {
		t.Fatalf("a digest in capitals: %+v", rec)
	}

	opened.Index = r.Machine.Size() - 1
	proof := r.AdoptProof(next)
	rec := r.SubmitWithDocument(proof, next.Document.Canonical())
	if !rec.Accepted() || !rec.HasEntry || rec.Index != opened.Index+1 {
		t.Fatalf("adoption: %+v", rec)
	}
	if d := r.Machine.ActiveDocument(); d.Version != 2 || d.Digest() != next.Document.Digest() {
		t.Fatalf("version %d is active", d.Version)
	}

	// From this entry on, the old hash is rejected, and the receipt names the new one. A later retry names the hash that
	// is active then.
	stale := a.Sign("session.open", fsmrig.OpenData("s2"), "")
	refused := r.SubmitExpect(pci.RejectPolicyMismatch, stale)
	hash := next.Document.Constitution.PolicyHash()
	if refused.PolicyHash != hash || !strings.Contains(refused.Message(), hash) || refused.Reason != "policy-hash-differs" {
		t.Fatalf("refusal of the old hash: %+v: %s", refused, refused.Message())
	}
	if again := r.Submit(stale)[0]; !again.Repeated || again.PolicyHash != hash {
		t.Fatalf("again: %+v", again)
	}
	if seen, err := r.View().Receipt(stale.Digest()); err != nil || seen.PolicyHash != hash {
		t.Fatalf("read again: %+v, %v", seen, err)
	}

	// The new thresholds apply.
	a.Follow(next.Document)
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", fsmrig.OpenData("s2"), "", func(d *pci.Draft) { d.IhsanScore = 0.955 }))
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s2"), ""))

	// The same proof again gives its first receipt, and changes nothing.
	if again := r.SubmitWithDocument(proof, next.Document.Canonical()); !again.Repeated || again.Index != rec.Index || r.Machine.ActiveDocument().Version != 2 {
		t.Fatalf("adopted again: %+v", again)
	}

	r.Fed = next
	third := next.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.97 })
	r.Adopt(third)
	r.MustPassFsck()
	v := r.View()
	for index, version := range map[int64]int64{
		0:             1,
		1:             1,
		rec.Index:     1,
		rec.Index + 1: 2,
		r.Size() - 1:  2,
		r.Size():      3,
	} {
		if d, err := v.Documents().At(index); err != nil || d.Version != version {
			t.Errorf("entry %d was judged by version %v, want %d (%v)", index, d, version, err)
		}
	}

	for from, want := range map[int64]int64{
		0:             0,
		1:             rec.Index,
		rec.Index:     rec.Index,
		rec.Index + 1: r.Size() - 1,
		r.Size():      -1,
	} {
		index, digest, found, err := v.Documents().NextReference(from)
		if err != nil || found != (want >= 0) || found && index != want {
			t.Errorf("from entry %d on, the next document comes with %d (%v, %v), want %d",
				from, index, found, err, want)
		}
		if _, err := v.Documents().Text(digest); found && err != nil {
			t.Error(err)
		}
	}

	// A checkpoint names the document.
	if s := r.Apply(fsm.EncodeSeal()).Checkpoint; s.Document != 3 || s.DocumentDigest != third.Document.Digest() {
		t.Errorf("seal names document %d", s.Document)
	}

	r.OpenMachine() // after a restart it is still active
	if r.Machine.ActiveDocument().Version != 3 {
		t.Error("a restart lost the document")
	}
}

// Every reason for denying an adoption, with or without an entry.
func TestAdopt_Denials(t *testing.T) {
	edited := func(change func(*federation.Document)) func(*fsmtest.Federation) *fsmtest.Federation {
		return func(f *fsmtest.Federation) *fsmtest.Federation { return f.Next(change) }
	}
	valid := edited(fsmtest.Stricter)
	for _, c := range []struct {
		name   string
		next   func(*fsmtest.Federation) *fsmtest.Federation
		text   func(d []byte) []byte // what comes beside the proof; nil: the document
		signer func(r *fsmrig.Rig) *fsmtest.Sender
		code   pci.Code
		says   string
		entry  bool
	}{
		{
			"without the document", valid, func([]byte) []byte { return nil }, nil, pci.RejectSchema,
			"submit both together", false,
		},
		{
			"with another text", valid, func([]byte) []byte { return []byte("{}") }, nil, pci.RejectSchema,
			"submit both together", false,
		},
		{
			"in another form", valid, func(d []byte) []byte { return append(d, '\n') }, nil, pci.RejectSchema,
			"submit both together", false,
		},
		{
			"an agent's proof", valid, nil, func(r *fsmrig.Rig) *fsmtest.Sender { return r.Fed.Agent("alice", r.Now) },
			pci.RejectRoleViolation, "operators-only", true,
		},
		{
			"a stranger's proof", valid, nil, func(r *fsmrig.Rig) *fsmtest.Sender { return r.Fed.Agent("mallory", r.Now) },
			pci.RejectRoleViolation, "does not belong to an operator", false,
		},
		{"under another policy", valid, nil, func(r *fsmrig.Rig) *fsmtest.Sender {
			s := r.Fed.Operator("a", r.Now)
			s.PolicyHash = strings.Repeat("0", 64)
			return s
		}, pci.RejectPolicyMismatch, "policy-hash-differs", true},
		{
			"the active version", edited(func(d *federation.Document) { d.Version = 1 }), nil, nil,
			pci.RejectInvariantFailed, "version-not-next", true,
		},
		{
			"a version too far", edited(func(d *federation.Document) { d.Version = 3 }), nil, nil,
			pci.RejectInvariantFailed, "version-not-next", true,
		},
		{
			"another federation", edited(func(d *federation.Document) { d.Name = "other" }), nil, nil, pci.RejectSchema,
			"federation \"other\"", false,
		},
		{
			"another log key", edited(func(d *federation.Document) { d.Regions[0].LogKey = fsmtest.Key("x").Public() }),
			nil, nil, pci.RejectSchema, "log_key and cosign_key", false,
		},
		{
			"another cosign key",
			edited(func(d *federation.Document) { d.Regions[0].CosignKey = fsmtest.Key("x").Public() }), nil, nil,
			pci.RejectSchema, "log_key and cosign_key", false,
		},
		{
			"other voters",
			edited(func(d *federation.Document) { d.Regions[0].Voters[0].NodeKey = fsmtest.Key("x").Public() }), nil,
			nil, pci.RejectSchema, "initial voters", false,
		},
		{
			"another region", edited(func(d *federation.Document) { d.Regions[0].Name = "b" }), nil, nil,
			pci.RejectSchema, "its generation must be 2", false,
		},
		{
			"an operator key that an agent owns", edited(func(d *federation.Document) {
				d.Regions[0].Operators = []federation.Key{fsmtest.Key("agent-alice").Public()}
			}),
			nil, nil, pci.RejectSchema, "used by an agent", false,
		},
		{
			"the key of a later voter",
			edited(func(d *federation.Document) {
				d.Regions[0].Operators = []federation.Key{fsmtest.Key("a-4").Public()}
			}),
			nil, nil, pci.RejectSchema, "used by an agent", false,
		},
		{
			"a constitution that does not compile",
			edited(func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 0 }),
			nil, nil, pci.RejectSchema, "cannot parse", false,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := fsmrig.New(t, fsmtest.New(1, 3))
			r.RegisterAgent("alice")
			r.SubmitExpect(pci.Success, r.Fed.Operator("a", r.Now).Sign("region.voter", map[string]any{
				"region": "a", "op": "add", "name": "a-4",
				"node": federation.Key(fsmtest.Key("a-4").Public()).String(),
			}, ""))
			next := c.next(r.Fed)
			proof := r.AdoptProof(next)
			if c.signer != nil {
				proof = c.signer(r).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
					d.Nonce = fsmtest.Key("n").Seed()
				})
			}

			text := next.Document.Canonical()
			if c.text != nil {
				text = c.text(text)
			}

			before := r.Size()
			rec := r.SubmitWithDocument(proof, text)
			if rec.Code != c.code || !strings.Contains(rec.Reason, c.says) || rec.HasEntry != c.entry {
				t.Fatalf("got %v %q, entry %v; want %v %q, entry %v",
					rec.Code, rec.Reason, rec.HasEntry, c.code, c.says, c.entry)
			}
			if r.Machine.ActiveDocument().Version != 1 || r.Size() > before && !c.entry {
				t.Fatal("a refused document changed something")
			}

			// As an ordinary proof it gets the same result, except that the document is missing.
			if again := r.Submit(proof)[0]; again.Accepted() || again.HasEntry != c.entry {
				t.Errorf("as an ordinary proof: %+v", again)
			}

			// The valid one is still accepted. The denied ones are replayed without their documents.
			r.Adopt(valid(r.Fed))
			r.MustPassFsck()
		})
	}
}

// An adoption changes the constitution and the operators, and may change the addresses of voters.
func TestAdopt_ChangesOperators(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	old, retired := r.Fed, r.Fed.Operator("a", r.Now)
	fresh := fsmtest.Key("fresh-operator")
	next := old.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fresh.Public()}
		d.Regions[0].Voters[0].Addresses = []string{"/ip4/192.0.2.7/tcp/4001"}
	})
	r.Adopt(next)
	register := func(id string, key *pci.PrivateKey) map[string]any {
		return map[string]any{
			"region":     "a",
			"agent_id":   id,
			"agent_type": "PAT",
			"public_key": fmt.Sprintf("%x", key.Public()),
			"owner":      "acme",
		}
	}

	retired.NowMillis, retired.PolicyHash = r.Now, next.Document.Constitution.PolicyHash()
	if rec := r.Submit(retired.Sign("agent.register", register("bob", fsmtest.Key("agent-bob")), ""))[0]; rec.Code != pci.RejectRoleViolation || rec.HasEntry {
		t.Errorf("a retired operator: %+v", rec)
	}

	signer := next.Operator("a", r.Now)
	signer.Key = fresh
	r.SubmitExpect(pci.Success, signer.Sign("agent.register", register("bob", fsmtest.Key("agent-bob")), ""))

	// Neither the new key nor the retired one is free.
	r.SubmitExpect(pci.RejectInvariantFailed, signer.Sign("agent.register", register("eve", fresh), ""))
	r.SubmitExpect(pci.RejectInvariantFailed, signer.Sign("agent.register", register("carol", retired.Key), ""))
	r.MustPassFsck()
}

func TestAdopt_SeveralRegionsNeedQuorum(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(2, 1))
	next := r.Fed.Next(fsmtest.Stricter)
	if rec := r.SubmitWithDocument(r.AdoptProof(next), next.Document.Canonical()); rec.Code != pci.RejectQuorumFailed || rec.Reason != "needs-quorum" || !rec.HasEntry {
		t.Fatalf("got %+v", rec)
	}
	r.MustPassFsck()
}

// submitAdoptAs submits the adoption of the next document, signed by the key of a label.
func submitAdoptAs(r *testregion.Region, label string, next *fsmtest.Federation) fsm.Receipt {
	return submitAdoptDataAs(r, label, next, next.Adopts())
}

// submitAdoptDataAs is like [submitAdoptAs], with the given payload.data. If the proof is accepted, it updates the
// region's federation.
func submitAdoptDataAs(r *testregion.Region, label string, next *fsmtest.Federation, data map[string]any) fsm.Receipt {
	proof := r.Fed.Keyholder(fsmtest.Key(label), r.Now).Sign(action.FederationAdopt, data, "", func(d *pci.Draft) {
		d.Nonce = next.Document.Digest()
		d.IhsanScore = 0.99
	})
	rec := r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]
	if rec.Accepted() {
		r.Fed = next
	}
	return rec
}

// A thief raises the minimum scores above what the signer claims.
func TestAdopt_RecoveryKeyIsExemptFromMinimumScores(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, fsmrig.WithRecoveryKey), "a")
	if rec := submitAdoptAs(r, "a-operator", r.Fed.Next(func(d *federation.Document) {
		d.Constitution.Thresholds.IhsanMin, d.Constitution.Thresholds.SNRMin = 1, 1
	})); !rec.Accepted() {
		t.Fatalf("adopting the document got %q, want it accepted", rec.Reason)
	}

	next := r.Fed.Next(fsmtest.Stricter)
	if rec := submitAdoptAs(r, "a-operator", next); rec.Code != pci.RejectIhsanBelowMin {
		t.Errorf("an operator needs no scores: %v", rec.Code)
	}
	if rec := submitAdoptAs(r, "a-recovery", r.Fed.Next(fsmtest.OpenRegistration)); !rec.Accepted() {
		t.Errorf("the recovery key is refused: %v %q", rec.Code, rec.Reason)
	}
}

func TestRestart_OnlyRemovesOtherRegions(t *testing.T) {
	halve := func(d *federation.Document) { d.Regions = d.Regions[:2] }
	const changesMore = "change nothing else"

	for _, c := range []struct {
		name, key string
		change    func(*federation.Document)
		refusal   string
	}{
		{"two of four regions", "a-recovery", halve, ""},
		{"all other regions", "a-recovery", fsmrig.KeepOnlyRegionA, ""},
		{"by an operator", "a-operator", halve, "only the region's recovery key"},
		{"no region", "a-recovery", func(*federation.Document) {}, changesMore},
		{"its own region", "a-recovery", func(d *federation.Document) { d.Regions = d.Regions[1:] }, changesMore},
		{"no record of it", "a-recovery", func(d *federation.Document) { halve(d); d.LastRestart = 0 }, changesMore},
		{"another constitution", "a-recovery", func(d *federation.Document) { halve(d); fsmtest.Stricter(d) }, changesMore},
		{
			"other keys of a remaining region", "a-recovery",
			func(d *federation.Document) {
				halve(d)
				d.Regions[1].CosignKey = fsmtest.Key("thief").Public()
			},
			changesMore,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := testregion.New(t, fsmtest.New(4, 1, fsmrig.WithRecoveryKey), "a")
			next := r.Fed.Next(func(d *federation.Document) {
				d.LastRemoval = d.Version
				d.LastRestart = d.Version
				c.change(d)
			})

			rec := submitAdoptDataAs(r, c.key, next, next.Restarts())
			if rec.Accepted() != (c.refusal == "") || !strings.Contains(rec.Reason, c.refusal) {
				t.Errorf("got %v %q, want %q", rec.Code, rec.Reason, c.refusal)
			}
			replayWithoutCertificates(t, r)
		})
	}
}

// replayWithoutCertificates checks that the entries alone give the same outcomes.
func replayWithoutCertificates(t *testing.T, r *testregion.Region) {
	t.Helper()
	v := r.View()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: r.Name, Document: func(digest [32]byte) ([]byte, bool) {
		text, err := v.Documents().Text(digest)
		return text, err == nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	for i := range r.Machine.Size() {
		entry, err := v.Ledger().Entry(i)
		if err == nil {
			err = m.ApplyEntries([][]byte{entry})
		}
		if err != nil {
			t.Fatalf("entry %d: %v", i, err)
		}
	}
}

// Nodes accept a restart only on their local socket, and recognize it by its field.
func TestRestart_NeedsItsFieldAndAttachedDocument(t *testing.T) {
	r := testregion.New(t, fsmtest.New(2, 1, fsmrig.WithRecoveryKey), "a")
	next := r.Fed.Without("b")
	if rec := submitAdoptAs(r, "a-recovery", next); rec.Reason != "needs-quorum" {
		t.Errorf("an adoption without the field got %v %q, want needs-quorum", rec.Code, rec.Reason)
	}

	// No region may vote for the document of a restart, so an approval cannot store its text either.
	recovery := r.Fed.Keyholder(fsmtest.Key("a-recovery"), r.Now)
	approval := recovery.Sign(action.FederationApprove, next.Adopts(), "")
	if rec := r.Apply(fsm.EncodeAdopt(r.Now, approval.Canonical(), next.Document.Canonical())).Receipts[0]; rec.Accepted() {
		t.Error("the approval of a restart was accepted")
	}
	restart := recovery.Sign(action.FederationAdopt, next.Restarts(), "")
	if rec := r.Apply(fsm.EncodeProofs(r.Now, [][]byte{restart.Canonical()})).Receipts[0]; rec.Accepted() {
		t.Error("a restart without its document was accepted")
	}
}

// A thief with one operator's key adds a region that never runs. The recovery key must still be able to remove the
// thief.
func TestRestart_LetsRecoveryKeyRemoveStolenOperator(t *testing.T) {
	recovery := fsmtest.Key("a-recovery")
	first := fsmtest.New(1, 1, func(d *federation.Document) { d.Regions[0].RecoveryKey = recovery.Public() })
	r := testregion.New(t, first, "a")
	second := first.Next(func(d *federation.Document) {
		ghost := fsmtest.New(2, 1).Document.Regions[1]
		ghost.Generation = d.Version
		d.Regions = append(d.Regions, ghost)
	})

	adopt := func(by *fsmtest.Sender, next *fsmtest.Federation, removals ...entry.Removal) fsm.Receipt {
		data := next.Adopts()
		entry.SetRemovals(data, removals)
		proof := by.Sign(action.FederationAdopt, data, "")
		return r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]
	}
	if rec := adopt(first.Operator("a", r.Now), second); !rec.Accepted() {
		t.Fatalf("the operator cannot add a region: %s", rec.Reason)
	}

	third := second.Without("b")
	r.Fed = second
	if rec := submitAdoptDataAs(r, "a-recovery", third, third.Restarts()); !rec.Accepted() {
		t.Fatalf("each change now needs the thief's region, and the recovery key cannot remove it: %s", rec.Reason)
	}

	fourth := third.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("new-operator").Public()}
	})
	stolen := entry.Removal{Operator: first.Operators["a"].Public()}
	if rec := adopt(third.Keyholder(recovery, r.Now), fourth, stolen); !rec.Accepted() {
		t.Errorf("the recovery key cannot remove the thief: %s", rec.Reason)
	}
}
