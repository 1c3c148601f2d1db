package fsm_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// FederationWithConstitution gives a federation of one region a constitution.
func FederationWithConstitution(yaml string) *fsmtest.Federation {
	return fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution = fsmtest.Constitution(yaml) })
}

// OpenAndAdvanceSession opens a session and takes it through states.
func (r *Rig) OpenAndAdvanceSession(a *fsmtest.Sender, id string, states ...string) fsm.Receipt {
	r.T.Helper()
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(id), ""))
	for _, s := range states {
		rec = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, s), rec.Head))
	}
	return rec
}

func Without(data map[string]any, names ...string) map[string]any {
	for _, n := range names {
		delete(data, n)
	}
	return data
}

func ClaimSNR(score float64) func(*pci.Draft) { return func(d *pci.Draft) { d.SNRScore = score } }

func TestFate_UsesThresholdOfConstitution(t *testing.T) {
	for threshold, want := range map[string]pci.Code{"0.91": pci.RejectFateViolation, "0.9": pci.Success} {
		r := New(t, FederationWithConstitution("version: 4\nthresholds: {fate_min: "+threshold+"}"))
		a := r.RegisterAgent("alice")
		r.SubmitExpect(want, a.Sign("session.transition", fsmtest.Transition("s", "computing", "region", "a"), a.Document, ClaimSNR(0.9)))
	}
}

// TestSessionNTU_MatchesStandaloneUnit compares the receipts with a separate NTU unit.
func TestSessionNTU_MatchesStandaloneUnit(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	own, err := ntu.New(ntu.Config{})
	if err != nil {
		t.Fatal(err)
	}

	head := r.OpenAndAdvanceSession(a, "s").Head
	for i, c := range []struct {
		state    string
		more     []any
		observed float64
	}{
		{"computing", []any{"observation", 0.4}, 0.4},
		{"computing", []any{"previous", "failed"}, 0},
		{"validated", nil, 1},
		{"failed", nil, 0},
		{"computing", []any{"observation", 1}, 1},
		{"computing", []any{"previous", "done"}, 1},
		{"computing", []any{"previous", "done", "observation", 0.2}, 0.2},
	} {
		rec := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", c.state, c.more...), head))
		want, err := own.Observe(c.observed)
		if err != nil {
			t.Fatal(err)
		}
		if rec.NTU == nil || *rec.NTU != want {
			t.Fatalf("step %d: the receipt says %+v, the test's unit %+v", i, rec.NTU, want)
		}
		head = rec.Head
	}

	v := r.View()
	layers, err := v.Session("s")
	if err != nil || *layers.NTU != own.State() {
		t.Fatalf("the state says %+v, the test's unit %+v (%v)", layers, own.State(), err)
	}

	steps, err := v.History("s", 0, 10)
	if err != nil || steps[0].Node.NTU != nil || steps[0].Node.Fate != nil || steps[5].Node.NTU == nil || steps[5].Node.Fate.Composite == 0 {
		t.Fatalf("nodes: %+v, %v", steps, err)
	}

	// A branch gives the unit no observation, and its node shows that.
	if rec := r.SubmitExpect(pci.Success, a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, head)); rec.NTU != nil || rec.Fate != nil {
		t.Errorf("a branch was observed: %+v", rec)
	}
}

// TestReceipt_IsRebuiltFromEntry reads receipts of all kinds from their entries again.
func TestReceipt_IsRebuiltFromEntry(t *testing.T) {
	r := New(t, FederationWithConstitution("version: 4"))
	a := r.RegisterAgent("alice")
	head := r.OpenAndAdvanceSession(a, "s").Head
	var receipts []fsm.Receipt
	for _, e := range []*pci.Envelope{
		a.Sign("session.transition", fsmtest.Transition("s", "computing", "approval", "click"), head),
		a.Sign("session.transition", fsmtest.Transition("s", "active", "effects", mostEffects()), head),
		a.Sign("session.transition", fsmtest.Transition("s", "active", "tier", "nano"), head),
		a.Sign("session.transition", fsmtest.Transition("s", "computing", "previous", "done"), head),
		a.Sign("session.transition", Without(fsmtest.Transition("s", "computing"), "effects"), head),
	} {
		receipts = append(receipts, r.Submit(e)[0])
	}

	if receipts[3].Code != pci.RejectInvariantFailed || receipts[3].Fate == nil || !receipts[3].Fate.Passed {
		t.Errorf("a result without a call got %+v, want it to pass FATE and fail INVARIANT", receipts[3])
	}

	v := r.View()
	for i, want := range receipts {
		got, err := v.Receipt(want.Digest)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("receipt %d was\n%+v and reads\n%+v (%v)", i, want, got, err)
		}
		if text, err := json.Marshal(want.Public(0)); err != nil || !strings.Contains(string(text), `"agent":{"owner":"acme"`) {
			t.Errorf("receipt %d is shown as %s, %v", i, text, err)
		}
	}
}

// TestStateVersion_UnknownStopsReplay checks that the error names the unknown version.
func TestStateVersion_UnknownStopsReplay(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	entries, err := r.View().Ledger().Entries(0, 1, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	for version, says := range map[string]string{"3": "create a new region", "5": "install a newer version of bizra"} {
		forged := strings.Replace(string(entries[0]), `"state_version":4`, `"state_version":`+version, 1)
		m, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := m.ApplyEntries([][]byte{[]byte(forged)}); !errors.Is(err, fsm.ErrStop) || !strings.Contains(err.Error(), says) {
			t.Errorf("state version %s: %v", version, err)
		}
	}
}

// TestReplay_RejectsUnknownEntryVersion checks that the error names the unknown version, and that the call changes nothing.
func TestReplay_RejectsUnknownEntryVersion(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	r.RegisterAgent("alice")
	entries, err := r.View().Ledger().Entries(0, 2, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	newer := strings.Replace(string(entries[1]), `"v":1`, `"v":2`, 1)
	if newer == string(entries[1]) {
		t.Fatalf("nothing to forge: %s", newer)
	}

	m, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.ApplyEntries([][]byte{entries[0], []byte(newer)}); err == nil || !strings.Contains(err.Error(), "unsupported entry version 2") || m.Size() != 0 {
		t.Errorf("%d entries, %v", m.Size(), err)
	}
}

// layerLog is an observer that records its calls.
type layerLog struct{ seen []string }

func (l *layerLog) Enter(x fsm.Layer) { l.seen = append(l.seen, "+"+x.String()) }
func (l *layerLog) Leave(x fsm.Layer) { l.seen = append(l.seen, "-"+x.String()) }

func TestObserver_SeesEveryLayer(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	a := r.RegisterAgent("alice")
	giveGPULicense(r, "alice", "acme", 8)
	head := r.OpenAndAdvanceSession(a, "s").Head
	var log layerLog
	m, err := fsm.Open(r.Store, fsm.Config{Region: "a", Observer: &log})
	if err != nil {
		t.Fatal(err)
	}

	r.Machine = m
	r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "computing", "observation", 1, "resource", map[string]any{"type": "gpu", "quantity": 8}), head))
	var want []string
	for _, l := range fsm.Layers() {
		want = append(want, "+"+l.String(), "-"+l.String())
	}

	if !slices.Equal(log.seen, want) {
		t.Errorf("told %v, want %v", log.seen, want)
	}

	log.seen = nil
	r.SubmitExpect(pci.RejectFateViolation, a.Sign("session.transition", fsmtest.Transition("s", "computing", "approval", "click"), onlyTip(r, "s")))
	if got := strings.Join(log.seen, " "); got != "+claims -claims +fate -fate +conduct -conduct +ledger -ledger" {
		t.Errorf("a refusal by FATE went through %s", got)
	}
}

// onlyTip is the only tip of a session.
func onlyTip(r *Rig, id string) string {
	r.T.Helper()
	s, err := r.View().Session(id)
	if err != nil || len(s.Tips) != 1 {
		r.T.Fatalf("session %s: %+v, %v", id, s, err)
	}
	return s.Tips[0].Hash.String()
}
