package fsmrig

import (
	"context"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// SubmitExpect submits a proof, and fails the test unless its receipt has this code.
func (r *Rig) SubmitExpect(code pci.Code, env *pci.Envelope) fsm.Receipt {
	r.T.Helper()
	rec := r.Submit(env)[0]
	if rec.Code != code {
		r.T.Fatalf("%s: got %v (%s), want %v", env.Payload.Action, rec.Code, rec.Reason, code)
	}
	return rec
}

// MustDeny submits a proof, which must be denied for this reason, with or without an entry.
func (r *Rig) MustDeny(env *pci.Envelope, reason string) fsm.Receipt {
	r.T.Helper()
	rec := r.Submit(env)[0]
	if rec.Code == pci.Success || rec.Reason != reason || strings.Contains(rec.Message(), "Detail:") {
		r.T.Errorf("%s got %v %q, want %s: %s", env.Payload.Action, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

// Values of hasEntry in [Rig.MustDenyAs].
const (
	WithEntry    = true
	WithoutEntry = false
)

// MustDenyAs submits a proof. It must be denied for this reason, and get an entry exactly if hasEntry is set. The
// message must explain the reason instead of repeating it.
func (r *Rig) MustDenyAs(reason string, hasEntry bool, env *pci.Envelope) fsm.Receipt {
	r.T.Helper()
	size := r.Size()
	rec := r.Submit(env)[0]
	isEntryAsWanted := rec.HasEntry == hasEntry && (r.Size() > size) == hasEntry
	if rec.Accepted() || rec.Reason != reason || !isEntryAsWanted || strings.Contains(rec.Message(), reason) {
		r.T.Fatalf("%s: %v %q (%s), entry: %t; want the reason %s with a sentence, entry: %t",
			env.Payload.Action, rec.Code, rec.Reason, rec.Message(), rec.HasEntry, reason, hasEntry)
	}
	return rec
}

// WantAccepted fails the test unless the receipt is that of an accepted proof.
func WantAccepted(t *testing.T, receipt fsm.Receipt) {
	t.Helper()
	if !receipt.Accepted() {
		t.Fatalf("the proof was denied: %s", receipt.Message())
	}
}

// WantReason fails the test unless the receipt has this reason, an entry, and a message that explains the reason
// instead of repeating it.
func WantReason(t *testing.T, rec fsm.Receipt, reason string) {
	t.Helper()
	if rec.Reason != reason || !rec.HasEntry || rec.Message() == "" || strings.Contains(rec.Message(), reason) {
		t.Fatalf("receipt %+v (%s), want the reason %s in an entry, and a sentence for people",
			rec, rec.Message(), reason)
	}
}

// MustPassFsck fails the test unless the store passes [fsm.Check], and a replay of the ledger reproduces it.
func (r *Rig) MustPassFsck() {
	r.T.Helper()
	ctx := context.Background() // the test's context has ended when a cleanup runs
	cfg := fsm.Config{Region: "a", Own: r.Fed.Document}

	if err := fsm.Check(ctx, r.Store, cfg, NoProgress); err != nil {
		r.T.Fatal(err)
	}
	if _, err := fsm.Rederive(ctx, r.Store, store.NewMemory(), cfg, NoProgress); err != nil {
		r.T.Fatal(err)
	}
}

// NoProgress is a progress callback for [fsm.Check] and [fsm.Rederive] that does nothing.
func NoProgress(string, int64, int64) {}
