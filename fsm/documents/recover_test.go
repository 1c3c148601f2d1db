package documents_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

func TestRecover_BeginsNextGeneration(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s1"), ""))
	asItIs := func(map[string]any) {}
	second := federation.Key(r.Fed.Nodes["a"][1].Public())
	for generation := int64(2); generation <= 3; generation++ {
		next := fsmrig.NextGeneration(r.Fed)
		rec := r.SubmitWithDocument(r.RecoverProof(next, second, asItIs), next.Document.Canonical())
		if !rec.Accepted() {
			t.Fatalf("generation %d: %v %s", generation, rec.Code, rec.Message())
		}

		r.Fed = next
		voters, err := r.View().Voters()
		if err != nil || len(voters) != 1 || voters[0].NodeKey != second {
			t.Errorf("generation %d: the voters are %+v, %v", generation, voters, err)
		}

		unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
		if want := fmt.Sprintf("test/a/%d\n", generation); unsigned == nil || !strings.HasPrefix(string(unsigned.Body()), want) {
			t.Errorf("the seal is %+v, want one of %q", unsigned, want)
		}
	}

	// A voter of the first generation never votes again.
	first := federation.Key(r.Fed.Nodes["a"][0].Public())
	r.SubmitExpect(pci.RejectInvariantFailed, r.Fed.Operator("a", r.Now).Sign("region.voter", map[string]any{"region": "a", "op": "add", "node": first.String(), "name": "back"}, ""))
	r.MustPassFsck()
}

func TestRecover_Denials(t *testing.T) {
	for name, c := range map[string]struct {
		regions int
		next    func(*fsmtest.Federation) *fsmtest.Federation
		data    func(map[string]any)
		code    pci.Code
		entry   bool
	}{
		"another ledger": {
			1, fsmrig.NextGeneration, func(d map[string]any) { d["root"] = strings.Repeat("0", 64) }, pci.RejectSchema, false,
		},
		"a longer ledger": {
			1, fsmrig.NextGeneration, func(d map[string]any) { d["entries"] = 100 }, pci.RejectSchema, false,
		},
		"a survivor that is not a voter": {
			1, fsmrig.NextGeneration, func(d map[string]any) { d["survivor"] = strings.Repeat("0", 64) },
			pci.RejectInvariantFailed, true,
		},
		"the old keys": {
			1, func(f *fsmtest.Federation) *fsmtest.Federation { return f.Next(fsmtest.Stricter) },
			func(map[string]any) {}, pci.RejectSchema, false,
		},
		"a generation left out": {
			1, func(f *fsmtest.Federation) *fsmtest.Federation { return skipGeneration(fsmrig.NextGeneration(f), f) },
			func(map[string]any) {}, pci.RejectSchema, false,
		},
		"a document that the other regions did not choose": {
			3, fsmrig.NextGeneration, func(map[string]any) {}, pci.RejectQuorumFailed, false,
		},
		"another ledger, in a federation of several regions": {3, fsmrig.NextGeneration, func(d map[string]any) {
			d["root"] = strings.Repeat("0", 64)
			delete(d, "version")
			delete(d, "digest")
		}, pci.RejectSchema, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.New(t, fsmtest.New(c.regions, 3))
			r.RegisterAgent("alice")
			next := c.next(r.Fed)
			proof := r.RecoverProof(next, r.Fed.Nodes["a"][0].Public(), c.data)
			if rec := r.SubmitWithDocument(proof, next.Document.Canonical()); rec.Code != c.code || rec.HasEntry != c.entry {
				t.Errorf("%v, entry %v: %s; want %v, entry %v", rec.Code, rec.HasEntry, rec.Message(), c.code, c.entry)
			}
			if g := r.Machine.ActiveDocument().Regions[0].Generation; g != 0 {
				t.Errorf("generation %d is active", g)
			}
		})
	}
}

// skipGeneration returns the next generation, in the next version of the document.
func skipGeneration(f, was *fsmtest.Federation) *fsmtest.Federation {
	next := fsmrig.NextGeneration(f)
	next.Document.Version = was.Document.Version + 1
	return next
}

func TestRecover_AdmitsOnlyOperatorsUntilReopened(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	alice := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("before"), ""))

	for recovery := range 2 {
		before := r.GenerationID()
		next := fsmrig.NextGeneration(r.Fed)
		r.Now++
		rec := r.SubmitWithDocument(r.RecoverProof(next, r.Fed.Nodes["a"][1].Public(), func(map[string]any) {}), next.Document.Canonical())
		if !rec.Accepted() {
			t.Fatalf("recovery %d: %v %s", recovery, rec.Code, rec.Message())
		}
		r.Fed = next
		alice.Follow(next.Document)

		waiting := alice.Sign("session.open", fsmrig.OpenData(fmt.Sprint("after-", recovery)), "")
		wantWaiting := func(when string) {
			t.Helper()
			unknown := r.Fed.Agent("registered-after-the-backup", r.Now).Sign("session.open", fsmrig.OpenData("lost"), "")
			for _, rec := range r.Submit(waiting, unknown) {
				if rec.Code != pci.RejectRateLimited || rec.HasEntry || !strings.Contains(rec.Message(), "region reopen") {
					t.Fatalf("%s: an agent's proof got %+v, want a temporary denial without an entry", when, rec)
				}
			}
		}
		wantWaiting("after the recovery")

		r.SubmitExpect(pci.RejectInvariantFailed, r.ReopenProof(before))
		r.SubmitExpect(pci.RejectRateLimited, alice.Sign(action.RegionReopen, map[string]any{"region": "a", "generation": r.GenerationID()}, ""))
		wantWaiting("after confirmations for another generation and by an agent")

		r.SubmitExpect(pci.Success, r.ReopenProof(r.GenerationID()))
		r.SubmitExpect(pci.Success, waiting)
	}
	r.MustPassFsck()
}

// TestNeedsKeys_AfterRecoveryOrEvidence: in a federation of several regions, a region that was recovered, or against
// which there is evidence, signs nothing until a document gives it new keys. Then it continues its ledger.
func TestNeedsKeys_AfterRecoveryOrEvidence(t *testing.T) {
	t.Run("recovered", func(t *testing.T) {
		testNeedsNewKeys(t, func(r *fsmrig.Rig) {
			survivor := federation.Key(r.Fed.Nodes["a"][1].Public())
			if rec := r.Submit(r.RecoverProof(r.Fed, survivor, func(d map[string]any) { delete(d, "version"); delete(d, "digest") }))[0]; !rec.Accepted() {
				t.Fatalf("recovery: %v %s", rec.Code, rec.Message())
			}
		})
	})
	t.Run("in evidence", func(t *testing.T) {
		testNeedsNewKeys(t, func(r *fsmrig.Rig) {
			o := fsmrig.NewOrigin(t, r.Fed, 10, 10, "")
			evidence, err := checkpoint.Contradiction(o.CheckpointBy("a", 10), o.CheckpointBy("a", 10, func(c *checkpoint.Checkpoint) { c.State[0]++ })).Marshal()
			if err != nil {
				t.Fatal(err)
			}
			r.ApplyAttestation(fsm.EncodeEvidence("a", evidence), "")
		})
	})
}

func testNeedsNewKeys(t *testing.T, distrust func(r *fsmrig.Rig)) {
	r := fsmrig.New(t, fsmtest.New(4, 3))
	alice := r.RegisterAgent("alice")
	vote := func(want attestation.Refusal) {
		t.Helper()
		o := fsmrig.NewOrigin(t, r.Fed, 40, 40, "")
		r.ApplyAttestation(fsm.EncodeVote("b", r.Fed.Document.Version, o.Checkpoint(20), nil), want)
	}
	distrust(r)
	needsKeys := func(want bool) {
		t.Helper()
		if needs, err := r.View().Documents().NeedsKeys(); needs != want || err != nil {
			t.Errorf("needs keys: %v, %v; want %v", needs, err, want)
		}
		if res := r.Apply(fsm.EncodeSeal()); (res.Checkpoint == nil) != want {
			t.Errorf("a checkpoint: %+v; want none: %v", res.Checkpoint, want)
		}
	}
	needsKeys(true)
	vote(attestation.RefusedKeys)
	if r.ApplyPrepare(r.Fed.Next(fsmtest.Stricter), 1, nil) {
		t.Error("the region voted for a document")
	}

	// A recovered region stays closed until it has keys. Evidence does not close a region.
	recovered, err := r.View().Documents().Recovery()
	if err != nil {
		t.Fatal(err)
	}
	if recovered.OperatorsOnly {
		r.SubmitExpect(pci.RejectQuorumFailed, r.ReopenProof(r.GenerationID()))
		r.SubmitExpect(pci.RejectRateLimited, alice.Sign("session.open", fsmrig.OpenData("s1"), ""))
	} else {
		r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("s1"), ""))
	}

	// A document that changes something else is adopted.
	if !r.ApplyDecision(r.Fed.Next(fsmtest.Stricter)) {
		t.Fatal("a stricter constitution was not adopted")
	}
	needsKeys(true)
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil), attestation.RefusedKeys)

	withNewKeys := func(change func(*federation.Region)) *fsmtest.Federation {
		return r.Fed.Next(func(d *federation.Document) {
			own := &d.Regions[0]
			own.Generation, own.LogKey, own.CosignKey = d.Version, fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public()
			change(own)
		})
	}
	if r.ApplyDecision(withNewKeys(func(*federation.Region) {})) {
		t.Error("the region adopted a document with which it begins a new ledger")
	}
	if r.ApplyDecision(withNewKeys(func(own *federation.Region) { own.Keeps = federation.LedgerPrefix{Entries: r.Size() + 1} })) {
		t.Error("the region adopted a document that keeps more entries than it has")
	}
	another := withNewKeys(func(own *federation.Region) { own.Keeps = federation.LedgerPrefix{Entries: 2, Root: [32]byte{1}} })
	if continues, err := r.View().ContinuesLedger(another.Document); continues || err != nil {
		t.Errorf("the leader would adopt a document that keeps entries of another ledger: %v, %v", continues, err)
	}
	root, err := r.View().Ledger().Root(2)
	if err != nil {
		t.Fatal(err)
	}
	if !r.ApplyDecision(withNewKeys(func(own *federation.Region) {
		own.Keeps, own.Voters = federation.LedgerPrefix{Entries: 2, Root: root}, own.Voters[1:2]
	})) {
		t.Fatal("the new keys were not adopted")
	}
	r.SubmitExpect(pci.Success, r.ReopenProof(r.GenerationID()))
	r.SubmitExpect(pci.Success, r.Fed.Agent("alice", r.Now).Sign("session.open", fsmrig.OpenData("s2"), "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key("s2").Seed()
	}))
	needsKeys(false)
	if s, err := r.View().CheckpointAt(r.View().CheckpointCount() - 1); err != nil || s.OriginLine != "test/a/3" {
		t.Errorf("the checkpoint is %+v, %v; want one of test/a/3", s, err)
	}
	r.ApplyAttestation(fsm.EncodeTakeLocks(3, nil), "")
	vote("")
	r.MustPassFsck()
}
