package documents_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestApprove_IsLimitedPerOperatorAndDay: every node keeps an approved document permanently, so one key must not be
// able to fill their disks.
func TestApprove_IsLimitedPerOperatorAndDay(t *testing.T) {
	second := fsmtest.Key("second operator")
	r := fsmrig.New(t, fsmtest.New(4, 1, func(d *federation.Document) {
		d.Regions[0].Operators = append(d.Regions[0].Operators, second.Public())
		slices.SortFunc(d.Regions[0].Operators, func(a, b federation.Key) int { return bytes.Compare(a[:], b[:]) })
	}))
	operator, other := r.Fed.Operator("a", r.Now), r.Fed.Operator("a", r.Now)
	other.Key = second
	count := 0
	approve := func(by *fsmtest.Sender) (rec fsm.Receipt, stored bool) {
		count++
		next := r.Fed.Next(func(d *federation.Document) {
			d.Constitution.Thresholds.IhsanMin = 0.96 + float64(count)/1000
		})
		by.NowMillis = r.Now
		rec = r.SubmitWithDocument(by.Sign(action.FederationApprove, next.Adopts(), ""), next.Document.Canonical())
		_, err := r.View().Documents().Text(next.Document.Digest())
		return rec, err == nil
	}

	for i := range documents.ApprovalsPerDayMax {
		if rec, stored := approve(operator); !rec.Accepted() || !stored {
			t.Fatalf("approval %d: %v %s, stored: %v", i+1, rec.Code, rec.Message(), stored)
		}
	}

	if rec, stored := approve(operator); rec.Code != pci.RejectRoleViolation || stored || !strings.Contains(rec.Message(), "after midnight") {
		t.Errorf("one above the limit: %v %s, stored: %v", rec.Code, rec.Message(), stored)
	}
	if rec, _ := approve(other); !rec.Accepted() {
		t.Errorf("another operator: %v %s", rec.Code, rec.Message())
	}

	r.Now += 24 * 60 * 60 * 1000
	if rec, _ := approve(operator); !rec.Accepted() {
		t.Errorf("on the next day: %v %s", rec.Code, rec.Message())
	}
	r.MustPassFsck()
}

// TestApprove_OnlyLatestApprovalCounts: two operators approve a document, and later another one in its place. Neither
// can go back to the first alone, with an old signature of the other. If one of them approves another document with the
// third operator, the first document is approved no more.
func TestApprove_OnlyLatestApprovalCounts(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1, fsmtest.TwoOperators))
	doc := r.Fed.Document
	first := r.Fed.Next(fsmtest.Stricter)
	second := r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.97 })
	signers := map[string]*fsmtest.Sender{}
	for _, name := range []string{"a-bob", "a-eve", "a-operator"} {
		signers[name] = r.Fed.Operator("a", r.Now)
		signers[name].Key = fsmtest.Key(name)
	}

	approve := func(by string, next *fsmtest.Federation, data map[string]any, want string) {
		t.Helper()
		r.Now += 1000
		signers[by].NowMillis = r.Now
		rec := r.SubmitWithDocument(signers[by].Sign(action.FederationApprove, data, ""), next.Document.Canonical())
		if !strings.Contains(rec.Reason, want) || rec.Accepted() != (want == "") {
			t.Fatalf("approval by %s: %v %q, want reason %q", by, rec.Code, rec.Reason, want)
		}
	}

	approved := func(want ...*fsmtest.Federation) {
		t.Helper()
		c, err := r.View().Documents().Choice()
		if err != nil {
			t.Fatal(err)
		}
		got := c.Approved(&doc.Regions[0])
		if len(got) != len(want) || len(got) > 0 && got[0] != want[0].Document.Digest() {
			t.Errorf("the region approves %x, want %d documents", got, len(want))
		}
	}

	both := func(next *fsmtest.Federation, with string) map[string]any {
		return fsmrig.Cosign(t, doc, action.FederationApprove, next.Adopts(), r.Now, fsmtest.Key(with))
	}
	old := both(first, "a-eve")
	approve("a-bob", first, old, "")
	approved(first)
	approve("a-bob", second, both(second, "a-eve"), "")
	approved(second)
	approve("a-bob", first, old, "has since approved a different federation document")
	approved(second)
	approve("a-eve", first, both(first, "a-operator"), "")
	approved(first)
	r.MustPassFsck()
}

func TestApprove_OutdatedApprovalNeedsCosigner(t *testing.T) {
	second := fsmtest.Key("second operator")
	r := fsmrig.New(t, fsmtest.New(4, 1, func(d *federation.Document) {
		d.Regions[0].Operators = append(d.Regions[0].Operators, second.Public())
		slices.SortFunc(d.Regions[0].Operators, func(a, b federation.Key) int { return bytes.Compare(a[:], b[:]) })
	}))
	sender := r.Fed.Operator("a", r.Now)
	earlier := r.Fed.Next(fsmtest.OpenRegistration)

	for _, c := range []struct {
		name      string
		ageMillis int64
		next      *fsmtest.Federation
		cosigners []pci.Signer
		want      pci.Code
	}{
		{"the latest approval", 0, r.Fed.Next(fsmtest.Stricter), nil, pci.Success},
		{"an outdated one", 1000, earlier, nil, pci.RejectRoleViolation},
		{"an outdated one with a cosigner", 1000, earlier, []pci.Signer{second}, pci.Success},
	} {
		data := c.next.Adopts()
		if c.cosigners != nil {
			cosigned := &federation.Cosigners{AtMillis: r.Now}
			if err := r.Fed.Document.Cosign("a", action.FederationApprove, data, cosigned, c.cosigners...); err != nil {
				t.Fatal(err)
			}
		}

		sender.NowMillis = r.Now - c.ageMillis
		if got := r.SubmitWithDocument(sender.Sign(action.FederationApprove, data, ""), c.next.Document.Canonical()); got.Code != c.want {
			t.Errorf("%s: %v %s, want %v", c.name, got.Code, got.Message(), c.want)
		}
	}
}

func TestApprove_IgnoresForgedCosigner(t *testing.T) {
	bob, eve := fsmtest.Key("a-bob"), fsmtest.Key("a-eve")
	for cosigner, want := range map[pci.Signer]bool{eve: true, fsmtest.Impostor(eve): false} {
		r := fsmrig.New(t, fsmtest.New(4, 1, fsmtest.TwoOperators))
		next := r.Fed.Next(fsmtest.Stricter)
		data := fsmrig.Cosign(t, r.Fed.Document, action.FederationApprove, next.Adopts(), r.Now, bob, cosigner)
		fsmrig.WantAccepted(t, r.SubmitWithDocument(r.OperatorProof(action.FederationApprove, data), next.Document.Canonical()))

		choice, err := r.View().Documents().Choice()
		check.NoError(t, err)
		got := slices.ContainsFunc(choice.Approvals, func(a documents.Approval) bool { return a.Operator == eve.Public() })
		if got != want {
			t.Errorf("the approval of a cosigner of type %T is recorded: %t, want %t", cosigner, got, want)
		}
	}
}

func TestApprove_RecoveryKeySufficesAlone(t *testing.T) {
	region := &federation.Region{OperatorsNeeded: 2, RecoveryKey: federation.Key{1}}
	for key, want := range map[federation.Key]int{region.RecoveryKey: 1, {2}: 0} {
		choice := documents.Choice{Approvals: []documents.Approval{{Operator: key}}}
		if got := len(choice.Approved(region)); got != want {
			t.Errorf("one approval by the key %x approves %d documents, want %d", key, got, want)
		}
	}
}
