package fsm_test

import (
	"slices"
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
func TestSecurityRecoveryKeyOutlastsAThief(t *testing.T) {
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

	third := second.Next(func(d *federation.Document) {
		d.Regions = slices.Delete(d.Regions, 1, 2)
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("new-operator").Public()}
	})
	stolen := entry.Removal{Operator: first.Operators["a"].Public()}
	if rec := adopt(second.Keyholder(recovery, r.Now), third, stolen); !rec.Accepted() {
		t.Errorf("each certificate and each change now need the thief's region, and the recovery key is refused: %s",
			rec.Reason)
	}
}

func withRecoveryKeyOfA(d *federation.Document) {
	d.Regions[0].RecoveryKey = fsmtest.Key("a-recovery").Public()
}

func addsRegionB(d *federation.Document) {
	b := fsmtest.New(2, 1).Document.Regions[1]
	b.Generation = d.Version
	d.Regions = append(d.Regions, b)
}

func removesRegionB(d *federation.Document) { d.Regions = d.Regions[:1] }

// adoptWithKey lets the key with a label adopt the document of next.
func adoptWithKey(r *testregion.Region, label string, next *fsmtest.Federation) fsm.Receipt {
	proof := r.Fed.Keyholder(fsmtest.Key(label), r.Now).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
		d.Nonce = next.Document.Digest()
		d.IhsanScore = 0.99
	})
	rec := r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]
	if rec.Accepted() {
		r.Fed = next
	}
	return rec
}

func TestOnlyASilentNewcomerIsRemoved(t *testing.T) {
	certify := func(r *testregion.Region) { r.Apply(r.Fed.Certify(r.Seal())) }
	commit := func(r *testregion.Region) {
		r.Apply(fsm.EncodeTakeLocks(2, nil))
		s := &entry.DocumentStep{Step: entry.StepCommit, Version: 3, Round: 1, Digest: [32]byte{1}}
		for _, name := range []string{"a", "b"} {
			text := r.Document().VoteText(federation.Vote{Version: 3, Round: 1, Digest: s.Digest})
			s.Endorsements = append(s.Endorsements, federation.Endorsement{
				Region:    name,
				Signature: fsmtest.Sign(fsmtest.Key(name+"-cosign"), text),
			})
		}
		r.Apply(fsm.EncodeDocumentStep(r.Now, s, nil))
	}
	for _, c := range []struct {
		what, key string
		meanwhile func(*testregion.Region)
		change    func(*federation.Document)
		refusal   string
	}{
		{"it never voted", "a-recovery", func(r *testregion.Region) { r.Seal() }, removesRegionB, ""},
		{"an operator asks", "a-operator", nil, removesRegionB, "needs-quorum"},
		{"it signed a certificate", "a-recovery", certify, removesRegionB, "has signed a certificate"},
		{"it voted for a document", "a-recovery", commit, removesRegionB, "needs-quorum"},
		{"the document keeps it", "a-recovery", nil, fsmtest.Stricter, "can only remove"},
		{
			"the document removes the first region", "a-recovery", nil,
			func(d *federation.Document) { d.Regions = d.Regions[1:] }, "would be removed",
		},
	} {
		r := testregion.New(t, fsmtest.New(1, 1, withRecoveryKeyOfA), "a")
		certify(r) // a certificate from before does not count
		if rec := adoptWithKey(r, "a-operator", r.Fed.Next(addsRegionB)); !rec.Accepted() {
			t.Fatalf("adding region b got %q, want it accepted", rec.Reason)
		}
		if c.meanwhile != nil {
			c.meanwhile(r)
		}
		if rec := adoptWithKey(r, c.key, r.Fed.Next(c.change)); rec.Accepted() != (c.refusal == "") || !strings.Contains(rec.Reason, c.refusal) {
			t.Errorf("%s: %v %q, want %q", c.what, rec.Code, rec.Reason, c.refusal)
		}
		reexecuteWithoutCertificates(t, r)
	}

	founded := testregion.New(t, fsmtest.New(2, 1, withRecoveryKeyOfA, fsmtest.Later(2), func(d *federation.Document) { d.Regions[1].Generation = 2 }), "a")
	if rec := adoptWithKey(founded, "a-recovery", founded.Fed.Next(removesRegionB)); rec.Reason != "needs-quorum" {
		t.Errorf("the recovery key removes a founding region: %v %q", rec.Code, rec.Reason)
	}
}

// reexecuteWithoutCertificates checks that the entries alone give the same outcomes.
func reexecuteWithoutCertificates(t *testing.T, r *testregion.Region) {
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
func TestNoConstitutionLocksOutTheRecoveryKey(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, withRecoveryKeyOfA), "a")
	if rec := adoptWithKey(r, "a-operator", r.Fed.Next(func(d *federation.Document) {
		d.Constitution.Thresholds.IhsanMin, d.Constitution.Thresholds.SNRMin = 1, 1
	})); !rec.Accepted() {
		t.Fatalf("adopting the document got %q, want it accepted", rec.Reason)
	}

	next := r.Fed.Next(fsmtest.Stricter)
	if rec := adoptWithKey(r, "a-operator", next); rec.Code != pci.RejectIhsanBelowMin {
		t.Errorf("an operator needs no scores: %v", rec.Code)
	}
	if rec := adoptWithKey(r, "a-recovery", r.Fed.Next(fsmtest.OpenRegistration)); !rec.Accepted() {
		t.Errorf("the recovery key is refused: %v %q", rec.Code, rec.Reason)
	}
}
