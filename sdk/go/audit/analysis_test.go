package audit_test

import (
	"context"
	"encoding/hex"
	"net/http"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// nodeWithAttachments is a node that serves one attachment on each page.
type nodeWithAttachments struct {
	*fakeNode
	attachments []wire.EntryAttachment
}

func (s *nodeWithAttachments) EntryAttachments(_ context.Context, from int64, _ string) (*wire.EntryAttachments, error) {
	for i, listed := range s.attachments {
		if listed.Index >= from {
			return &wire.EntryAttachments{Attachments: s.attachments[i : i+1], Next: new(listed.Index + 1)}, nil
		}
	}
	return &wire.EntryAttachments{}, nil
}

// recordHarmfulCall records and certifies a harmful call. A dishonest leader hides its effects.
func (s *nodeWithAttachments) recordHarmfulCall(t *testing.T, id string, honest bool) {
	t.Helper()
	text := attachment.Attachment{Text: `{"command":"rm -rf /"}`}
	digest, _ := text.Digest()
	data := map[string]any{"region": "a", "session": id, "tool": "Bash", "input": digest.Fields()}
	proof := s.region.Fed.Agent(id, s.region.Now).Sign("session.transition", data, hexDigest(s.region.Document()))

	found := leaderanalysis.New(s.region.Machine.Policy()).Analyze(proof.Payload.Data, []attachment.Attachment{text}, 0)
	if !honest {
		found.Effects = nil
	}

	receipt := s.region.Apply(fsm.EncodeProofs(s.region.Now, [][]byte{proof.Canonical()}, found)).Receipts[0]
	s.attachments = append(s.attachments, wire.EntryAttachment{Index: receipt.Index, Salt: hex.EncodeToString(text.Salt[:]), Text: text.Text})
	s.certify(t, s.region.Seal())
}

func TestAudit_ReplaysAnalyses(t *testing.T) {
	s := &nodeWithAttachments{fakeNode: newFakeNode(t, 1)}
	analyzing := func(cfg *audit.Config) {
		cfg.Source = s
		cfg.Analyzer = leaderanalysis.NewEngine()
	}

	s.recordHarmfulCall(t, "erased", true)
	s.attachments = nil
	s.recordHarmfulCall(t, "ada", true)
	s.recordHarmfulCall(t, "bob", true)

	progress := store.NewMemory()
	cfg := s.config(progress)
	analyzing(&cfg)
	report, err := audit.Run(t.Context(), cfg)
	check.NoError(t, err)
	check.Equal(t, report.Calls.Analyses[leaderanalysis.Confirmed], 2)
	check.Equal(t, report.Calls.Analyses[leaderanalysis.Unavailable], 1)

	// A second audit must not resume after the fault.
	s.recordHarmfulCall(t, "eve", false)
	for range 2 {
		s.wantInvalid(t, progress, "analysis does not match", analyzing)
	}
}

// policyRecorder is an analyzer that records the ID of the policy under which each call is replayed.
type policyRecorder struct{ ids []string }

func (r *policyRecorder) Replay(
	policy *constitution.Policy, _ pci.Value, _ []attachment.Attachment, _ int64, _ *outcome.Analysis,
) (string, error) {
	r.ids = append(r.ids, policy.ID)
	return leaderanalysis.Confirmed, nil
}

func TestAudit_ReplaysEachAnalysisUnderItsOwnPolicy(t *testing.T) {
	s := &nodeWithAttachments{fakeNode: newFakeNode(t, 1)}
	s.recordHarmfulCall(t, "ada", true)
	before := s.region.Machine.Policy().ID

	// No certificate lies between the adoption and the second call, so the audit reads them in one batch.
	s.region.Adopt(fsmtest.Stricter)
	s.docs[hexDigest(s.region.Document())] = s.region.Document().Canonical()
	s.recordHarmfulCall(t, "bob", true)
	after := s.region.Machine.Policy().ID
	if after == before {
		t.Fatal("the adoption has not changed the policy")
	}

	recorder := &policyRecorder{}
	cfg := s.config(store.NewMemory())
	cfg.Source = s
	cfg.Analyzer = recorder
	_, err := audit.Run(t.Context(), cfg)
	check.NoError(t, err)
	check.Equal(t, recorder.ids, []string{before, after})
}

// nodeWithoutAttachments is a node that responds with a problem to each request for attachments.
type nodeWithoutAttachments struct {
	*fakeNode
	problem *wire.Problem
}

func (s nodeWithoutAttachments) EntryAttachments(context.Context, int64, string) (*wire.EntryAttachments, error) {
	return nil, s.problem
}

func TestAudit_ToleratesReadReplicaWithoutAttachments(t *testing.T) {
	s := &nodeWithAttachments{fakeNode: newFakeNode(t, 1)}
	s.recordHarmfulCall(t, "ada", true)

	run := func(problemType string) (audit.Report, error) {
		cfg := s.config(store.NewMemory())
		cfg.Source = nodeWithoutAttachments{s.fakeNode, &wire.Problem{Type: problemType, Status: http.StatusServiceUnavailable}}
		cfg.Analyzer = leaderanalysis.NewEngine()
		return audit.Run(t.Context(), cfg)
	}

	report, err := run(wire.TypeNoAttachments)
	check.NoError(t, err)
	check.Equal(t, report.Calls.Analyses[leaderanalysis.Unavailable], 1)
	if _, err := run("about:blank"); err == nil {
		t.Error("the audit ignores the attachments of a voter that is unavailable")
	}
}

func TestAttachments_ReturnsOnlyThoseSignedByEntry(t *testing.T) {
	s := &nodeWithAttachments{fakeNode: newFakeNode(t, 1)}
	s.recordHarmfulCall(t, "ada", true)
	signed := s.attachments[0]
	call := check.Must(audit.ParseEntry(check.Must(s.ledger.Entry(signed.Index))))
	countIfServed := func(index int64, text string) int {
		page := nodeWithPage{s.fakeNode, []wire.EntryAttachment{{Index: index, Salt: signed.Salt, Text: text}}}
		return len(check.Must(audit.NewAttachments(page, "").Of(t.Context(), call)))
	}

	check.Equal(t, countIfServed(signed.Index, signed.Text), 1)
	check.Equal(t, countIfServed(signed.Index, `{"command":"ls"}`), 0)
	check.Equal(t, countIfServed(signed.Index-1, signed.Text), 0)
}

// nodeWithPage is a node that serves the same attachments for every entry.
type nodeWithPage struct {
	*fakeNode
	page []wire.EntryAttachment
}

func (s nodeWithPage) EntryAttachments(context.Context, int64, string) (*wire.EntryAttachments, error) {
	return &wire.EntryAttachments{Attachments: s.page}, nil
}
