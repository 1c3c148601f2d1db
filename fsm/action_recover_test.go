package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// nextGeneration returns the document with which a region continues from a surviving voter.
func nextGeneration(f *fsmtest.Federation) *fsmtest.Federation {
	return f.Next(func(d *federation.Document) {
		r := &d.Regions[0]
		r.Generation = max(r.Generation, 1) + 1
		r.LogKey, r.CosignKey = fsmtest.Key(fmt.Sprint("log of generation ", r.Generation)).Public(), fsmtest.Key(fmt.Sprint("cosign of generation ", r.Generation)).Public()
	})
}

// recovers returns the proof with which the region continues from a voter's disk.
func (r *rig) recovers(
	next *fsmtest.Federation, survivor federation.Key, change func(data map[string]any),
) *pci.Envelope {
	r.t.Helper()
	v := r.view()
	root, err := v.Ledger().Root(r.m.Size())
	if err != nil {
		r.t.Fatal(err)
	}

	data := next.Adopts()
	data["survivor"], data["entries"], data["root"] = survivor.String(), r.m.Size(), fmt.Sprintf("%x", root[:])
	change(data)
	return r.fed.Operator("a", r.now).Sign(action.RegionRecover, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("recover %d %v", r.index, data)).Seed()
	})
}

func TestRegionGoesOnAsItsNextGeneration(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	r.want(pci.Success, a.Sign("session.open", open("s1"), ""))
	asItIs := func(map[string]any) {}
	second := federation.Key(r.fed.Nodes["a"][1].Public())
	for generation := int64(2); generation <= 3; generation++ {
		next := nextGeneration(r.fed)
		rec := r.offer(r.recovers(next, second, asItIs), next.Document.Canonical())
		if !rec.Accepted() {
			t.Fatalf("generation %d: %v %s", generation, rec.Code, rec.Message())
		}

		r.fed = next
		voters, err := r.view().Voters()
		if err != nil || len(voters) != 1 || voters[0].NodeKey != second {
			t.Errorf("generation %d: the voters are %+v, %v", generation, voters, err)
		}

		seal := r.apply(fsm.EncodeSeal()).Seal
		if want := fmt.Sprintf("test/a/%d\n", generation); seal == nil || !strings.HasPrefix(string(seal.Body()), want) {
			t.Errorf("the seal is %+v, want one of %q", seal, want)
		}
	}

	// A voter of the first generation never votes again.
	first := federation.Key(r.fed.Nodes["a"][0].Public())
	r.want(pci.RejectInvariantFailed, r.fed.Operator("a", r.now).Sign("region.voter", map[string]any{"region": "a", "op": "add", "node": first.String(), "name": "back"}, ""))
	r.checked()
}

func (r *rig) generation() string {
	r.t.Helper()
	generations, err := r.view().Documents().Generations()
	if err != nil {
		r.t.Fatal(err)
	}
	return generations.ID()
}

func (r *rig) reopens(generation string) *pci.Envelope {
	data := map[string]any{"region": "a", "generation": generation}
	return r.fed.Operator("a", r.now).Sign(action.RegionReopen, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprint("reopen ", r.index)).Seed()
	})
}

func TestARecoveredRegionTakesOnlyOperatorsProofs(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	alice := r.registered("alice")
	r.want(pci.Success, alice.Sign("session.open", open("before"), ""))

	for recovery := range 2 {
		before := r.generation()
		next := nextGeneration(r.fed)
		r.now++
		rec := r.offer(r.recovers(next, r.fed.Nodes["a"][1].Public(), func(map[string]any) {}), next.Document.Canonical())
		if !rec.Accepted() {
			t.Fatalf("recovery %d: %v %s", recovery, rec.Code, rec.Message())
		}
		r.fed = next
		alice.Follow(next.Document)

		waiting := alice.Sign("session.open", open(fmt.Sprint("after-", recovery)), "")
		wantWaiting := func(when string) {
			t.Helper()
			unknown := r.fed.Agent("registered-after-the-backup", r.now).Sign("session.open", open("lost"), "")
			for _, rec := range r.submit(waiting, unknown) {
				if rec.Code != pci.RejectRateLimited || rec.HasEntry || !strings.Contains(rec.Message(), "region reopen") {
					t.Fatalf("%s: an agent's proof got %+v, want a temporary denial without an entry", when, rec)
				}
			}
		}
		wantWaiting("after the recovery")

		r.want(pci.RejectInvariantFailed, r.reopens(before))
		r.want(pci.RejectRateLimited, alice.Sign(action.RegionReopen, map[string]any{"region": "a", "generation": r.generation()}, ""))
		wantWaiting("after confirmations for another generation and by an agent")

		r.want(pci.Success, r.reopens(r.generation()))
		r.want(pci.Success, waiting)
	}
	r.checked()
}

func TestRecoveryIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		regions int
		next    func(*fsmtest.Federation) *fsmtest.Federation
		data    func(map[string]any)
		code    pci.Code
		entry   bool
	}{
		"another ledger": {
			1, nextGeneration, func(d map[string]any) { d["root"] = strings.Repeat("0", 64) }, pci.RejectSchema, false,
		},
		"a longer ledger": {
			1, nextGeneration, func(d map[string]any) { d["entries"] = 100 }, pci.RejectSchema, false,
		},
		"a survivor that is not a voter": {
			1, nextGeneration, func(d map[string]any) { d["survivor"] = strings.Repeat("0", 64) },
			pci.RejectInvariantFailed, true,
		},
		"the old keys": {
			1, func(f *fsmtest.Federation) *fsmtest.Federation { return f.Next(fsmtest.Stricter) },
			func(map[string]any) {}, pci.RejectSchema, false,
		},
		"a generation left out": {
			1, func(f *fsmtest.Federation) *fsmtest.Federation { return nextOf(nextGeneration(f), f) },
			func(map[string]any) {}, pci.RejectSchema, false,
		},
		"a document that the other regions did not choose": {
			3, nextGeneration, func(map[string]any) {}, pci.RejectQuorumFailed, false,
		},
		"another ledger, in a federation of several regions": {3, nextGeneration, func(d map[string]any) {
			d["root"] = strings.Repeat("0", 64)
			delete(d, "version")
			delete(d, "digest")
		}, pci.RejectSchema, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, fsmtest.New(c.regions, 3))
			r.registered("alice")
			next := c.next(r.fed)
			proof := r.recovers(next, r.fed.Nodes["a"][0].Public(), c.data)
			if rec := r.offer(proof, next.Document.Canonical()); rec.Code != c.code || rec.HasEntry != c.entry {
				t.Errorf("%v, entry %v: %s; want %v, entry %v", rec.Code, rec.HasEntry, rec.Message(), c.code, c.entry)
			}
			if g := r.m.ActiveDocument().Regions[0].Generation; g != 0 {
				t.Errorf("generation %d is in force", g)
			}
		})
	}
}

// nextOf returns the next generation, in the next version of the document.
func nextOf(f, was *fsmtest.Federation) *fsmtest.Federation {
	next := nextGeneration(f)
	next.Document.Version = was.Document.Version + 1
	return next
}

// decided shows the region that regions b, c and d of four have chosen the next document. It returns whether the region
// adopted it.
func (r *rig) decided(next *fsmtest.Federation) (adopted bool) {
	r.t.Helper()
	v := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	step := entry.DocumentStep{
		Step:         entry.StepAdopt,
		Version:      v.Version,
		Round:        1,
		Digest:       v.Digest,
		Endorsements: endorse(r.fed, v, "b", "c", "d"),
	}

	r.apply(fsm.EncodeDocumentStep(r.now, &step, next.Document.Canonical()))
	if adopted = r.m.ActiveDocument().Digest() == v.Digest; adopted {
		r.fed = next
	}
	return adopted
}

// TestRegionNeedsNewKeys: in a federation of several regions, a region that was recovered, or against which there is
// evidence, signs nothing until a document gives it new keys. Then it continues its ledger.
func TestRegionNeedsNewKeys(t *testing.T) {
	t.Run("recovered", func(t *testing.T) {
		testNeedsNewKeys(t, func(r *rig) {
			survivor := federation.Key(r.fed.Nodes["a"][1].Public())
			if rec := r.submit(r.recovers(r.fed, survivor, func(d map[string]any) { delete(d, "version"); delete(d, "digest") }))[0]; !rec.Accepted() {
				t.Fatalf("recovery: %v %s", rec.Code, rec.Message())
			}
		})
	})
	t.Run("in evidence", func(t *testing.T) {
		testNeedsNewKeys(t, func(r *rig) {
			o := newOrigin(t, r.fed, 10, 10, "")
			evidence, err := checkpoint.Contradiction(o.atBy("a", 10), o.atBy("a", 10, func(c *checkpoint.Checkpoint) { c.State[0]++ })).Marshal()
			if err != nil {
				t.Fatal(err)
			}
			r.attest(fsm.EncodeEvidence("a", evidence), "")
		})
	})
}

func testNeedsNewKeys(t *testing.T, distrust func(r *rig)) {
	r := newRig(t, fsmtest.New(4, 3))
	alice := r.registered("alice")
	vote := func(want attestation.Refusal) {
		t.Helper()
		o := newOrigin(t, r.fed, 40, 40, "")
		r.attest(fsm.EncodeVote("b", r.fed.Document.Version, o.at(20), nil), want)
	}
	distrust(r)
	needsKeys := func(want bool) {
		t.Helper()
		if needs, err := r.view().Documents().NeedsKeys(); needs != want || err != nil {
			t.Errorf("needs keys: %v, %v; want %v", needs, err, want)
		}
		if res := r.apply(fsm.EncodeSeal()); (res.Seal == nil) != want {
			t.Errorf("a checkpoint: %+v; want none: %v", res.Seal, want)
		}
	}
	needsKeys(true)
	vote(attestation.RefusedKeys)
	if r.prepares(r.fed.Next(fsmtest.Stricter), 1, nil) {
		t.Error("the region voted for a document")
	}

	// A recovered region stays closed until it has keys. Evidence does not close a region.
	recovered, err := r.view().Documents().Recovery()
	if err != nil {
		t.Fatal(err)
	}
	if recovered.OperatorsOnly {
		r.want(pci.RejectQuorumFailed, r.reopens(r.generation()))
		r.want(pci.RejectRateLimited, alice.Sign("session.open", open("s1"), ""))
	} else {
		r.want(pci.Success, alice.Sign("session.open", open("s1"), ""))
	}

	// A document that changes something else is adopted.
	if !r.decided(r.fed.Next(fsmtest.Stricter)) {
		t.Fatal("a stricter constitution was not adopted")
	}
	needsKeys(true)
	r.attest(fsm.EncodeTakeLocks(2, nil), attestation.RefusedKeys)

	anew := func(change func(*federation.Region)) *fsmtest.Federation {
		return r.fed.Next(func(d *federation.Document) {
			own := &d.Regions[0]
			own.Generation, own.LogKey, own.CosignKey = d.Version, fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public()
			change(own)
		})
	}
	if r.decided(anew(func(*federation.Region) {})) {
		t.Error("the region adopted a document with which it begins a new ledger")
	}
	if r.decided(anew(func(own *federation.Region) { own.Keeps = federation.LedgerPrefix{Entries: r.size() + 1} })) {
		t.Error("the region adopted a document that keeps more entries than it has")
	}
	another := anew(func(own *federation.Region) { own.Keeps = federation.LedgerPrefix{Entries: 2, Root: [32]byte{1}} })
	if continues, err := r.view().Continues(another.Document); continues || err != nil {
		t.Errorf("the leader would adopt a document that keeps entries of another ledger: %v, %v", continues, err)
	}
	root, err := r.view().Ledger().Root(2)
	if err != nil {
		t.Fatal(err)
	}
	if !r.decided(anew(func(own *federation.Region) {
		own.Keeps, own.Voters = federation.LedgerPrefix{Entries: 2, Root: root}, own.Voters[1:2]
	})) {
		t.Fatal("the new keys were not adopted")
	}
	r.want(pci.Success, r.reopens(r.generation()))
	r.want(pci.Success, r.fed.Agent("alice", r.now).Sign("session.open", open("s2"), "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key("s2").Seed()
	}))
	needsKeys(false)
	if s, err := r.view().SealAt(r.view().Seals() - 1); err != nil || s.Origin != "test/a/3" {
		t.Errorf("the checkpoint is %+v, %v; want one of test/a/3", s, err)
	}
	r.attest(fsm.EncodeTakeLocks(3, nil), "")
	vote("")
	r.checked()
}
