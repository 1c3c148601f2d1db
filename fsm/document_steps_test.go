package fsm_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// endorsedStep returns a step toward a document, with the signatures of regions.
func endorsedStep(r *Rig, kind string, round int64, doc *federation.Document, regions ...string) *entry.DocumentStep {
	vote := federation.Vote{Version: doc.Version, Round: round, Commit: kind == entry.StepAdopt, Digest: doc.Digest()}
	return &entry.DocumentStep{
		Step: kind, Version: vote.Version, Round: round, Digest: vote.Digest, Endorsements: Endorse(r.Fed, vote, regions...),
	}
}

// applyStepExpect applies a step, and checks whether it becomes an entry.
func applyStepExpect(r *Rig, what string, step *entry.DocumentStep, doc *federation.Document, want bool) {
	r.T.Helper()
	size := r.Size()
	r.Apply(fsm.EncodeDocumentStep(r.Now, step, doc.Canonical()))
	if taken := r.Size() > size; taken != want {
		r.T.Fatalf("%s, %s: taken: %t, want %t", step.Step, what, taken, want)
	}
}

func TestStep_IsIgnoredIfWrongDespiteValidSignatures(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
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

func TestStep_NeedsSeveralRegions(t *testing.T) {
	alone := New(t, fsmtest.New(1, 1))
	empty := &Rig{T: t, Fed: alone.Fed, Store: store.NewMemory(), Now: Start}
	empty.OpenMachine()
	next := alone.Fed.Next(fsmtest.Stricter).Document

	for what, r := range map[string]*Rig{"in the only region": alone, "before the genesis": empty} {
		applyStepExpect(r, what, endorsedStep(r, entry.StepPrepare, 1, next), next, false)
		applyStepExpect(r, what, endorsedStep(r, entry.StepAdopt, 1, next, "a"), next, false)
	}
	empty.ApplyAttestation(fsm.EncodeTakeLocks(0, nil), attestation.RefusedDocument)
}

func TestStep_ReplayRejectsUnjustifiedVoteChange(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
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

func TestLockReport_RecordsTrueLocksOnce(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	doc := r.Fed.Document
	report := func(digest [32]byte) *entry.DocumentStep {
		signed := []federation.Endorsement{{Region: "a", Signature: fsmtest.Sign(r.Fed.Cosign["a"], doc.ReportText(digest))}}
		return &entry.DocumentStep{Step: entry.StepReport, Version: 2, Report: digest, Endorsements: signed}
	}
	due, err := r.View().DueReport(2)
	if err != nil {
		t.Fatal(err)
	}

	applyStepExpect(r, "other locks", report([32]byte{1}), doc, false)
	applyStepExpect(r, "valid", report(due), doc, true)
	applyStepExpect(r, "repeated", report(due), doc, false)

	robbed := New(t, fsmtest.New(4, 1))
	robbed.ApplyDecision(r.Fed)
	note := func(root byte) []byte { return checkpoint.OriginNote(r.Fed.Certificate("a", 1, [32]byte{root}, r.Now)) }
	evidence, err := checkpoint.Contradiction(note(1), note(2)).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	robbed.ApplyAttestation(fsm.EncodeEvidence("a", evidence), "")
	applyStepExpect(robbed, "with stolen keys", report(due), doc, false)
}

func TestLockReport_ParseErrorNamesMalformedDigest(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	r.ApplyPrepare(r.Fed.Next(fsmtest.Stricter), 1, nil)
	_, entries := r.NewMirror()

	malformed := bytes.Replace(entries[1], []byte(`"report":""`), []byte(`"report":"xyz"`), 1)
	if _, err := entry.Parse(malformed); err == nil || !strings.Contains(err.Error(), "outcome.report must be") {
		t.Errorf("ParseEntry(%s): %v, want an error about outcome.report", malformed, err)
	}
}

func TestDecision_CoversOnlyExactDocumentBytes(t *testing.T) {
	fed := fsmtest.New(4, 1)
	next := fed.Next(fsmtest.Stricter).Document
	commits := Endorse(fed, federation.Vote{Version: 2, Round: 1, Commit: true, Digest: next.Digest()}, "a", "b", "c")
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

func TestApprove_RecoveryKeySufficesAlone(t *testing.T) {
	region := &federation.Region{OperatorsNeeded: 2, RecoveryKey: federation.Key{1}}
	for key, want := range map[federation.Key]int{region.RecoveryKey: 1, {2}: 0} {
		choice := documents.Choice{Approvals: []documents.Approval{{Operator: key}}}
		if got := len(choice.Approved(region)); got != want {
			t.Errorf("one approval by the key %x approves %d documents, want %d", key, got, want)
		}
	}
}

func TestApprove_OutdatedApprovalNeedsCosigner(t *testing.T) {
	second := fsmtest.Key("second operator")
	r := New(t, fsmtest.New(4, 1, func(d *federation.Document) {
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

func TestDecision_ReplayNeedsTrustedDocument(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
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
