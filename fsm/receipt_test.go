package fsm_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

// TestReceipt_IsRebuiltFromEntry reads receipts of all kinds from their entries again.
func TestReceipt_IsRebuiltFromEntry(t *testing.T) {
	r := fsmrig.New(t, fsmrig.FederationWithConstitution("version: 1"))
	a := r.RegisterAgent("alice")
	head := r.OpenAndAdvanceSession(a, "s").Head
	var receipts []fsm.Receipt
	for _, e := range []*pci.Envelope{
		a.Sign("session.transition", fsmtest.Transition("s", "computing", "approval", "prompt"), head),
		a.Sign("session.transition", fsmtest.Transition("s", "active", "effects", mostEffects()), head),
		a.Sign("session.transition", fsmtest.Transition("s", "active", "tier", "nano"), head),
		a.Sign("session.transition", fsmtest.Transition("s", "computing", "previous", "done"), head),
		a.Sign("session.transition", fsmrig.Without(fsmtest.Transition("s", "computing"), "effects"), head),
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
		if text, err := json.Marshal(want.Public(0)); err != nil || !strings.Contains(string(text), `"owner":"acme"`) {
			t.Errorf("receipt %d is shown as %s, %v", i, text, err)
		}
	}
}

func containsString(text []byte, part string) bool { return bytes.Contains(text, []byte(part)) }

func TestReceipt_Finality(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))
	refused := r.SubmitExpect(pci.RejectTimestampStale, a.Sign("session.open", fsmrig.OpenData("t"), "", func(d *pci.Draft) {
		d.Timestamp = d.Timestamp.Add(-121_000_000_000)
	}))
	finality := func(rec fsm.Receipt) string {
		t.Helper()
		size, err := r.View().CertifiedSize()
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(rec.Finality(size))
	}

	unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
	if got := finality(rec) + " " + finality(refused); got != "committed refused" {
		t.Errorf("before a certificate: %s", got)
	}

	r.Apply(r.Fed.Certify(unsigned))
	after := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("u"), ""))
	if got := finality(rec) + " " + finality(after) + " " + finality(refused); got != "attested committed refused" {
		t.Errorf("after a certificate of %d entries: %s", unsigned.Size, got)
	}

	for size, want := range map[int64]string{
		rec.Index:     `"finality":"committed"`,
		rec.Index + 1: `"finality":"attested"`,
	} {
		text, err := json.Marshal(rec.Public(size))
		if err != nil || !containsString(text, want) {
			t.Errorf("certified %d, entry %d: %s, %v", size, rec.Index, text, err)
		}
	}
}
