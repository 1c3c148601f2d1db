package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// SubmitWithDocument submits the adoption of a document, signed by an operator, with a text beside it.
func (r *Rig) SubmitWithDocument(proof *pci.Envelope, document []byte) fsm.Receipt {
	r.T.Helper()
	return r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), document)).Receipts[0]
}

// AdoptProof keeps the grants of the operators that the next document removes.
func (r *Rig) AdoptProof(next *fsmtest.Federation) *pci.Envelope {
	var removals []entry.Removal
	for _, operator := range r.Fed.Document.RemovedOperators(next.Document, "a") {
		successor := next.Document.Regions[0].Operators[0]
		removals = append(removals, entry.Removal{Operator: operator, Successor: successor, AsOf: r.Size()})
	}

	data := next.Adopts()
	entry.SetRemovals(data, removals)
	return r.Fed.Operator("a", r.Now).Sign(action.FederationAdopt, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("adopt %d %x", r.Index, next.Document.Digest())).Seed()
	})
}

// Adopt puts the federation's next document in force.
func (r *Rig) Adopt(next *fsmtest.Federation) fsm.Receipt {
	r.T.Helper()
	rec := r.SubmitWithDocument(r.AdoptProof(next), next.Document.Canonical())
	if !rec.Accepted() {
		r.T.Fatalf("adoption: %v %s", rec.Code, rec.Reason)
	}
	r.Fed = next
	return rec
}

// MustPassFsck re-derives the ledger and checks the store.
func (r *Rig) MustPassFsck() {
	r.T.Helper()
	quiet := func(string, int64, int64) {}
	if err := fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a", Own: r.Fed.Document}, quiet); err != nil {
		r.T.Fatal(err)
	}
	if _, err := fsm.Rederive(context.Background(), r.Store, store.NewMemory(), fsm.Config{Region: "a", Own: r.Fed.Document}, quiet); err != nil {
		r.T.Fatal(err)
	}
}

func TestAdopt(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	old := r.Fed
	opened := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s1"), ""))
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
		t.Fatalf("version %d is in force", d.Version)
	}

	// From this entry on, the old hash is refused, and the receipt names the new one. A later retry names the hash that
	// is in force then.
	stale := a.Sign("session.open", OpenData("s2"), "")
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
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", OpenData("s2"), "", func(d *pci.Draft) { d.IhsanScore = 0.955 }))
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s2"), ""))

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
		index, digest, found, err := v.Documents().Next(from)
		if err != nil || found != (want >= 0) || found && index != want {
			t.Errorf("from entry %d on, the next document comes with %d (%v, %v), want %d",
				from, index, found, err, want)
		}
		if _, err := v.Documents().Text(digest); found && err != nil {
			t.Error(err)
		}
	}

	// A seal names the document.
	if s := r.Apply(fsm.EncodeSeal()).Seal; s.Document != 3 || s.DocumentDigest != third.Document.Digest() {
		t.Errorf("seal names document %d", s.Document)
	}

	r.OpenMachine() // after a restart it is in force as well
	if r.Machine.ActiveDocument().Version != 3 {
		t.Error("a restart lost the document")
	}
}

// Every reason for refusing an adoption, with or without an entry.
func TestAdopt_Denials(t *testing.T) {
	edited := func(change func(*federation.Document)) func(*fsmtest.Federation) *fsmtest.Federation {
		return func(f *fsmtest.Federation) *fsmtest.Federation { return f.Next(change) }
	}
	valid := edited(fsmtest.Stricter)
	for _, c := range []struct {
		name   string
		next   func(*fsmtest.Federation) *fsmtest.Federation
		text   func(d []byte) []byte // what comes beside the proof; nil: the document
		signer func(r *Rig) *fsmtest.Sender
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
			"an agent's proof", valid, nil, func(r *Rig) *fsmtest.Sender { return r.Fed.Agent("alice", r.Now) },
			pci.RejectRoleViolation, "operators-only", true,
		},
		{
			"a stranger's proof", valid, nil, func(r *Rig) *fsmtest.Sender { return r.Fed.Agent("mallory", r.Now) },
			pci.RejectRoleViolation, "does not belong to an operator", false,
		},
		{"under another policy", valid, nil, func(r *Rig) *fsmtest.Sender {
			s := r.Fed.Operator("a", r.Now)
			s.PolicyHash = strings.Repeat("0", 64)
			return s
		}, pci.RejectPolicyMismatch, "policy-hash-differs", true},
		{
			"the version in force", edited(func(d *federation.Document) { d.Version = 1 }), nil, nil,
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
			r := New(t, fsmtest.New(1, 3))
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

			// The valid one is still accepted. The refused ones are re-executed without their documents.
			r.Adopt(valid(r.Fed))
			r.MustPassFsck()
		})
	}
}

// A document is visible only to its own command. Otherwise, replicas that restarted or received other documents would
// decide differently.
func TestAttachedDocument_IsVisibleOnlyToItsCommand(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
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

// An adoption changes the constitution and the operators, and may change the addresses of voters.
func TestAdopt_ChangesOperators(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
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
	r := New(t, fsmtest.New(2, 1))
	next := r.Fed.Next(fsmtest.Stricter)
	if rec := r.SubmitWithDocument(r.AdoptProof(next), next.Document.Canonical()); rec.Code != pci.RejectQuorumFailed || rec.Reason != "needs-quorum" || !rec.HasEntry {
		t.Fatalf("got %+v", rec)
	}
	r.MustPassFsck()
}

// The window is made longer while some nonces of one second are already forgotten. That second must not stay
// incomplete.
func TestReplayGate_StaysConsistentWhenWindowChanges(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	for i := range 30 { // more than one entry makes the region forget
		a.NowMillis = r.Now
		r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(fmt.Sprintf("s%d", i)), ""))
	}

	r.Now += r.Fed.Document.Constitution.Thresholds.NonceWindowMillis + 2000
	a.NowMillis = r.Now
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("late"), ""))
	r.Adopt(r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis *= 4 }))
	r.MustPassFsck()
	a.Follow(r.Fed.Document)
	r.Now += r.Fed.Document.Constitution.Thresholds.NonceWindowMillis + 2000
	r.Adopt(r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis /= 4 }))
	r.MustPassFsck()
}

// A follower needs the document to re-execute an adoption, and the document must be a version of its own federation.
func TestOfferDocument_EnablesReplayAcrossAdoptions(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	first := r.Fed
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s1"), ""))
	adopted := r.Adopt(first.Next(fsmtest.Stricter))
	second := r.Fed
	a.Follow(second.Document)
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s2"), ""))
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

// A store with altered documents fails the check.
func TestCheck_DetectsAlteredRecords(t *testing.T) {
	for _, prefix := range []byte{'B', 'F'} {
		r := New(t, fsmtest.New(1, 3))
		r.Adopt(r.Fed.Next(fsmtest.Stricter))
		first := r.Records(string(prefix))[0]
		key, value := first.Key, first.Value
		value[len(value)/2] ^= 1
		if err := r.Store.Commit([]store.Write{{Key: key, Value: value}}); err != nil {
			t.Fatal(err)
		}
		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, func(string, int64, int64) {}); err == nil {
			t.Errorf("a touched record under %q passed", prefix)
		}
	}
}
