package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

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

	third := second.Next(KeepOnlyRegionA)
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

func WithRecoveryKey(d *federation.Document) {
	d.Regions[0].RecoveryKey = fsmtest.Key("a-recovery").Public()
}

func addRegionB(d *federation.Document) {
	b := fsmtest.New(2, 1).Document.Regions[1]
	b.Generation = d.Version
	d.Regions = append(d.Regions, b)
}

func KeepOnlyRegionA(d *federation.Document) { d.Regions = d.Regions[:1] }

// submitAdoptAs lets the key with a label adopt the document of next.
func submitAdoptAs(r *testregion.Region, label string, next *fsmtest.Federation) fsm.Receipt {
	return submitAdoptDataAs(r, label, next, next.Adopts())
}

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

func TestRestart_OnlyRemovesOtherRegions(t *testing.T) {
	halve := func(d *federation.Document) { d.Regions = d.Regions[:2] }
	const changesMore = "change nothing else"

	for _, c := range []struct {
		name, key string
		change    func(*federation.Document)
		refusal   string
	}{
		{"two of four regions", "a-recovery", halve, ""},
		{"all other regions", "a-recovery", KeepOnlyRegionA, ""},
		{"by an operator", "a-operator", halve, "only the region's recovery key"},
		{"no region", "a-recovery", func(*federation.Document) {}, changesMore},
		{"its own region", "a-recovery", func(d *federation.Document) { d.Regions = d.Regions[1:] }, changesMore},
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
			r := testregion.New(t, fsmtest.New(4, 1, WithRecoveryKey), "a")
			next := r.Fed.Next(c.change)

			rec := submitAdoptDataAs(r, c.key, next, next.Restarts())
			if rec.Accepted() != (c.refusal == "") || !strings.Contains(rec.Reason, c.refusal) {
				t.Errorf("got %v %q, want %q", rec.Code, rec.Reason, c.refusal)
			}
			replayWithoutCertificates(t, r)
		})
	}
}

// Nodes accept a restart only on their local socket, and recognize it by its field.
func TestRestart_NeedsItsFieldAndAttachedDocument(t *testing.T) {
	r := testregion.New(t, fsmtest.New(2, 1, WithRecoveryKey), "a")
	next := r.Fed.Next(KeepOnlyRegionA)
	if rec := submitAdoptAs(r, "a-recovery", next); rec.Reason != "needs-quorum" {
		t.Errorf("an adoption without the field got %v %q, want needs-quorum", rec.Code, rec.Reason)
	}

	// An approval stores the text, which an ordinary submission must not find.
	recovery := r.Fed.Keyholder(fsmtest.Key("a-recovery"), r.Now)
	approval := recovery.Sign(action.FederationApprove, next.Adopts(), "")
	if rec := r.Apply(fsm.EncodeAdopt(r.Now, approval.Canonical(), next.Document.Canonical())).Receipts[0]; !rec.Accepted() {
		t.Fatalf("approve: %v %s", rec.Code, rec.Message())
	}
	restart := recovery.Sign(action.FederationAdopt, next.Restarts(), "")
	if rec := r.Apply(fsm.EncodeProofs(r.Now, [][]byte{restart.Canonical()})).Receipts[0]; rec.Accepted() {
		t.Error("a restart without its document was accepted")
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

// A thief raises the minimum scores above what the signer claims.
func TestAdopt_RecoveryKeyIsExemptFromMinimumScores(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, WithRecoveryKey), "a")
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
