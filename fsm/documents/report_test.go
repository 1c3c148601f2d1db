package documents_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestLockReport_RecordsTrueLocksOnce(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	doc := r.Fed.Document
	report := func(digest [32]byte) *entry.DocumentStep {
		signed := []federation.Endorsement{{Region: "a", Signature: fsmtest.Sign(r.Fed.Cosign["a"], doc.ReportText(digest))}}
		return &entry.DocumentStep{Step: entry.StepReport, Version: 2, Report: digest, Endorsements: signed}
	}
	due, err := r.View().NextLockReportDigest(2)
	if err != nil {
		t.Fatal(err)
	}

	applyStepExpect(r, "other locks", report([32]byte{1}), doc, false)
	applyStepExpect(r, "forged signature", withForgedEndorsement(report(due)), doc, false)
	applyStepExpect(r, "valid", report(due), doc, true)
	applyStepExpect(r, "repeated", report(due), doc, false)

	robbed := fsmrig.New(t, fsmtest.New(4, 1))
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
	r := fsmrig.New(t, fsmtest.New(4, 1))
	r.ApplyPrepare(r.Fed.Next(fsmtest.Stricter), 1, nil)
	_, entries := r.NewMirror()

	malformed := bytes.Replace(entries[1], []byte(`"report":""`), []byte(`"report":"xyz"`), 1)
	if _, err := entry.Parse(malformed); err == nil || !strings.Contains(err.Error(), "outcome.report must be") {
		t.Errorf("ParseEntry(%s): %v, want an error about outcome.report", malformed, err)
	}
}
