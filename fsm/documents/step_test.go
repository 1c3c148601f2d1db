package documents_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// TestStep_MustFollowFromPreviousSteps: a step becomes an entry only if the previous steps allow it. Replaying the
// ledger gives the same result.
func TestStep_MustFollowFromPreviousSteps(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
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
		return fsmrig.Endorse(fed, federation.Vote{Version: 2, Round: round, Digest: digest}, regions...)
	}
	committed := func(round int64, digest [32]byte, regions ...string) []federation.Endorsement {
		return fsmrig.Endorse(fed, federation.Vote{Version: 2, Round: round, Commit: true, Digest: digest}, regions...)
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
		t.Fatalf("version %d is active", d.Version)
	}
	if c, err := r.View().Documents().Choice(); err != nil || c.Round() != 0 || len(c.Approvals) > 0 {
		t.Errorf("after the adoption: %+v, %v", c, err)
	}
	if d, err := r.View().Documents().DecisionOf(2); err != nil || fed.Document.CheckDecision(d) != nil {
		t.Errorf("decision: %+v, %v", d, err)
	}
	r.MustPassFsck()
}

// endorsedStep returns a step toward a document, with the signatures of regions.
func endorsedStep(r *fsmrig.Rig, kind string, round int64, doc *federation.Document, regions ...string) *entry.DocumentStep {
	vote := federation.Vote{Version: doc.Version, Round: round, Commit: kind == entry.StepAdopt, Digest: doc.Digest()}
	return &entry.DocumentStep{
		Step: kind, Version: vote.Version, Round: round, Digest: vote.Digest, Endorsements: fsmrig.Endorse(r.Fed, vote, regions...),
	}
}

func TestStep_IsIgnoredIfWrongDespiteValidSignatures(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	next := r.Fed.Next(fsmtest.Stricter).Document
	stray := r.Fed.Next(func(d *federation.Document) { d.Previous[0]++ }).Document

	for _, c := range []struct {
		kind, what string
		round      int64
		doc        *federation.Document
		signers    string
		taken      bool
	}{
		{entry.StepSignPrepare, "before any vote", 1, next, "a", false},
		{entry.StepPrepare, "not a successor", 1, stray, "", false},
		{entry.StepPrepare, "valid", 1, next, "", true},
		{entry.StepSignPrepare, "another round", 2, next, "a", false},
		{entry.StepSignPrepare, "another document", 1, stray, "a", false},
		{entry.StepSignPrepare, "two signatures", 1, next, "a b", false},
		{entry.StepSignPrepare, "valid", 1, next, "a", true},
		{entry.StepCommit, "valid", 1, next, "a b c", true},
		{entry.StepCommit, "another document in the same round", 1, stray, "a b c", false},
		{entry.StepAdopt, "not a successor", 1, stray, "a b c", false},
		{entry.StepAdopt, "valid", 1, next, "a b c", true},
	} {
		applyStepExpect(r, c.what, endorsedStep(r, c.kind, c.round, c.doc, strings.Fields(c.signers)...), c.doc, c.taken)
	}

	if _, err := r.View().Documents().DecisionOf(3); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("DecisionOf(3) under version 2: %v, want ErrNotFound", err)
	}
}

func TestStep_IsIgnoredWithForgedSignature(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	next := r.Fed.Next(fsmtest.Stricter).Document

	citingQuorum := endorsedStep(r, entry.StepPrepare, 1, next, "b", "c", "d")
	citingQuorum.Round, citingQuorum.Seen = 2, 1
	signCommit := endorsedStep(r, entry.StepSignCommit, 2, next)
	signCommit.Endorsements = fsmrig.Endorse(r.Fed, signCommit.Vote(2, true), "a")

	for _, step := range []*entry.DocumentStep{
		citingQuorum,
		endorsedStep(r, entry.StepSignPrepare, 2, next, "a"),
		endorsedStep(r, entry.StepCommit, 2, next, "a", "b", "c"),
		signCommit,
		endorsedStep(r, entry.StepAdopt, 2, next, "a", "b", "c"),
	} {
		applyStepExpect(r, "forged", withForgedEndorsement(step), next, false)
		applyStepExpect(r, "valid", step, next, true)
	}
	r.MustPassFsck()
}

func TestStep_NeedsSeveralRegions(t *testing.T) {
	alone := fsmrig.New(t, fsmtest.New(1, 1))
	empty := &fsmrig.Rig{T: t, Fed: alone.Fed, Store: store.NewMemory(), Now: fsmrig.Start}
	empty.OpenMachine()
	next := alone.Fed.Next(fsmtest.Stricter).Document

	for what, r := range map[string]*fsmrig.Rig{"in the only region": alone, "before the genesis": empty} {
		applyStepExpect(r, what, endorsedStep(r, entry.StepPrepare, 1, next), next, false)
		applyStepExpect(r, what, endorsedStep(r, entry.StepAdopt, 1, next, "a"), next, false)
	}
	empty.ApplyAttestation(fsm.EncodeTakeLocks(0, nil), attestation.RefusedDocument)
}

func TestStep_ReplayRejectsUnjustifiedVoteChange(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	first := r.Fed.Next(fsmtest.Stricter).Document
	second := r.Fed.Next(fsmtest.OpenRegistration).Document
	applyStepExpect(r, "valid", endorsedStep(r, entry.StepCommit, 1, first, "a", "b", "c"), first, true)

	leave := endorsedStep(r, entry.StepPrepare, 2, second, "b", "c", "d")
	leave.Round, leave.Seen = 4, 2
	applyStepExpect(r, "after a later quorum", leave, second, true)

	for rounds, valid := range map[string]bool{
		`"round":3,"seen":2`: true,
		`"round":2,"seen":2`: false, // the quorum is not of an earlier round
		`"round":4,"seen":3`: false, // nobody signed in round 3
	} {
		mirror, entries := r.NewMirror()
		entries[2] = bytes.Replace(entries[2], []byte(`"round":4,"seen":2`), []byte(rounds), 1)
		if err := mirror.ApplyEntries(entries); (err == nil) != valid {
			t.Errorf("replay of a prepare with %s: %v, want valid: %t", rounds, err, valid)
		}
	}
}

func TestDecision_ReplayNeedsTrustedDocument(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	genesis := r.Fed
	r.ApplyDecision(genesis.Next(fsmtest.Stricter))
	_, entries := r.NewMirror()
	decided := r.Fed.Document

	for _, c := range []struct {
		name        string
		own, served *federation.Document
		want        error
	}{
		{"has the decided document", decided, decided, nil},
		{"lacks it", genesis.Document, genesis.Document, documents.ErrUntrusted},
		{"trusts another version 2", genesis.Next(fsmtest.OpenRegistration).Document, decided, documents.ErrUntrusted},
	} {
		document := func(digest [32]byte) ([]byte, bool) {
			if digest == c.served.Digest() {
				return c.served.Canonical(), true
			}
			return genesis.Document.Canonical(), digest == genesis.Document.Digest()
		}
		mirror, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Own: c.own, Document: document})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = mirror.Close() })

		if err := mirror.ApplyEntries(entries); !errors.Is(err, c.want) {
			t.Errorf("replay by a node that %s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestDecision_CoversOnlyExactDocumentBytes(t *testing.T) {
	fed := fsmtest.New(4, 1)
	next := fed.Next(fsmtest.Stricter).Document
	commits := fsmrig.Endorse(fed, federation.Vote{Version: 2, Round: 1, Commit: true, Digest: next.Digest()}, "a", "b", "c")
	decision := &federation.Decision{Version: 2, Round: 1, Digest: next.Digest(), Endorsements: commits}

	for _, c := range []struct {
		name  string
		text  []byte
		valid bool
	}{
		{"the decided document", next.Canonical(), true},
		{"another successor", fed.Next(fsmtest.OpenRegistration).Document.Canonical(), false},
		{"another spelling", bytes.Replace(next.Canonical(), []byte("{"), []byte("{ "), 1), false},
	} {
		adoption := entry.Adoption{Version: 2, Document: c.text, Decision: decision}
		if _, err := adoption.CheckStep(fed.Document, false); (err == nil) != c.valid {
			t.Errorf("CheckStep with %s: %v, want valid: %t", c.name, err, c.valid)
		}
	}
}
