package fsm_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Endorse returns signatures of regions under a vote.
func Endorse(fed *fsmtest.Federation, v federation.Vote, regions ...string) (list []federation.Endorsement) {
	for _, name := range regions {
		list = append(list, federation.Endorsement{
			Region:    name,
			Signature: fsmtest.Sign(fed.Cosign[name], fed.Document.VoteText(v)),
		})
	}
	return list
}

// TestStep_MustFollowFromPreviousSteps: a step becomes an entry only if the previous steps allow it. Re-executing the ledger gives
// the same result.
func TestStep_MustFollowFromPreviousSteps(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	fed, next, other := r.Fed, r.Fed.Next(fsmtest.Stricter), r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.97 })
	approval := func(next *fsmtest.Federation, actionName string) fsm.Receipt {
		return r.SubmitWithDocument(fed.Operator("a", r.Now).Sign(actionName, next.Adopts(), "", func(d *pci.Draft) { d.Nonce = fsmtest.Key(actionName).Seed() }), next.Document.Canonical())
	}
	if rec := approval(next, action.FederationAdopt); rec.Reason != "needs-quorum" {
		t.Fatalf("adoption by one region: %+v", rec)
	}
	if rec := approval(next, action.FederationApprove); !rec.Accepted() || r.Machine.ActiveDocument().Version != 1 {
		t.Fatalf("approval: %+v", rec)
	}
	if c, err := r.View().Documents().Choice(); err != nil || len(c.Approvals) != 1 || c.Approvals[0].Digest != next.Document.Digest() {
		t.Fatalf("Choice = %+v, %v; want one approval of the next document", c, err)
	}

	digest, second := next.Document.Digest(), other.Document.Digest()
	prepared := func(round int64, digest [32]byte, regions ...string) []federation.Endorsement {
		return Endorse(fed, federation.Vote{Version: 2, Round: round, Digest: digest}, regions...)
	}
	committed := func(round int64, digest [32]byte, regions ...string) []federation.Endorsement {
		return Endorse(fed, federation.Vote{Version: 2, Round: round, Commit: true, Digest: digest}, regions...)
	}
	for _, c := range []struct {
		what  string
		step  entry.DocumentStep
		taken bool
	}{
		{"a commit without proof", entry.DocumentStep{Step: entry.StepCommit, Version: 2, Round: 1, Digest: digest}, false},
		{"another version", entry.DocumentStep{Step: entry.StepPrepare, Version: 3, Round: 1, Digest: digest}, false},
		{"round 0", entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Digest: digest}, false},
		{"the first vote", entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1, Digest: digest}, true},
		{
			"another vote in the same round",
			entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1, Digest: second},
			false,
		},
		{
			"a signature of another region",
			entry.DocumentStep{
				Step:         entry.StepSignPrepare,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "b"),
			},
			false,
		},
		{
			"a signature under another vote",
			entry.DocumentStep{
				Step:         entry.StepSignPrepare,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, second, "a"),
			},
			false,
		},
		{
			"the signature",
			entry.DocumentStep{
				Step:         entry.StepSignPrepare,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "a"),
			},
			true,
		},
		{
			"the signature again",
			entry.DocumentStep{
				Step:         entry.StepSignPrepare,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "a"),
			},
			false,
		},
		{
			"a commit with two signatures",
			entry.DocumentStep{
				Step:         entry.StepCommit,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "a", "b"),
			},
			false,
		},
		{
			"a commit with one signature twice",
			entry.DocumentStep{
				Step:         entry.StepCommit,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "a", "b", "b"),
			},
			false,
		},
		{
			"a commit",
			entry.DocumentStep{
				Step:         entry.StepCommit,
				Version:      2,
				Round:        1,
				Digest:       digest,
				Endorsements: prepared(1, digest, "a", "b", "c"),
			},
			true,
		},
		{
			"another document, without proof",
			entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 3, Digest: second},
			false,
		},
		{
			"another document, with a proof from the same round",
			entry.DocumentStep{
				Step:         entry.StepPrepare,
				Version:      2,
				Round:        3,
				Seen:         1,
				Digest:       second,
				Endorsements: prepared(1, second, "b", "c", "d"),
			},
			false,
		},
		{
			"another document, with a proof from a later round",
			entry.DocumentStep{
				Step:         entry.StepPrepare,
				Version:      2,
				Round:        3,
				Seen:         2,
				Digest:       second,
				Endorsements: prepared(2, second, "b", "c", "d"),
			},
			true,
		},
		{
			"a commit in an earlier round",
			entry.DocumentStep{
				Step:         entry.StepCommit,
				Version:      2,
				Round:        2,
				Digest:       second,
				Endorsements: prepared(2, second, "b", "c", "d"),
			},
			false,
		},
		{
			"a commit in this round",
			entry.DocumentStep{
				Step:         entry.StepCommit,
				Version:      2,
				Round:        3,
				Digest:       second,
				Endorsements: prepared(3, second, "b", "c", "d"),
			},
			true,
		},
		{
			"the signature under it",
			entry.DocumentStep{
				Step:         entry.StepSignCommit,
				Version:      2,
				Round:        3,
				Digest:       second,
				Endorsements: committed(3, second, "a"),
			},
			true,
		},
		{
			"an adoption with signatures under the first step",
			entry.DocumentStep{
				Step:         entry.StepAdopt,
				Version:      2,
				Round:        3,
				Digest:       second,
				Endorsements: prepared(3, second, "a", "b", "c"),
			},
			false,
		},
		{
			"an adoption",
			entry.DocumentStep{
				Step:         entry.StepAdopt,
				Version:      2,
				Round:        3,
				Digest:       second,
				Endorsements: committed(3, second, "a", "b", "c"),
			},
			true,
		},
		{
			"the adoption again",
			entry.DocumentStep{
				Step:         entry.StepAdopt,
				Version:      2,
				Round:        3,
				Digest:       second,
				Endorsements: committed(3, second, "a", "b", "c"),
			},
			false,
		},
	} {
		size := r.Size()
		attached := other.Document
		if c.step.Digest == digest {
			attached = next.Document
		}

		r.Apply(fsm.EncodeDocumentStep(r.Now, &c.step, attached.Canonical()))
		if taken := r.Size() > size; taken != c.taken {
			t.Fatalf("%s: taken: %v, want %v", c.what, taken, c.taken)
		}
	}

	r.Fed = other
	if d := r.Machine.ActiveDocument(); d.Digest() != second {
		t.Fatalf("version %d is in force", d.Version)
	}
	if c, err := r.View().Documents().Choice(); err != nil || c.Round() != 0 || len(c.Approvals) > 0 {
		t.Errorf("after the adoption: %+v, %v", c, err)
	}
	if d, err := r.View().Documents().DecisionOf(2); err != nil || fed.Document.CheckDecision(d) != nil {
		t.Errorf("decision: %+v, %v", d, err)
	}
	r.MustPassFsck()
}

// TestApprove_IsLimitedPerOperatorAndDay: every node keeps an approved document for ever, so one key must not be able to fill their
// disks.
func TestApprove_IsLimitedPerOperatorAndDay(t *testing.T) {
	second := fsmtest.Key("second operator")
	r := New(t, fsmtest.New(4, 1, func(d *federation.Document) {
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
