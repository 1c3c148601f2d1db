package fsm_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// giveGPULicense gives an agent's owner a number of gpu licenses.
func giveGPULicense(r *fsmrig.Rig, id, owner string, gpu int64) {
	r.T.Helper()
	trader := &fsmrig.Trader{Rig: r, Agent: r.Fed.Agent(id, r.Now), Operator: r.Fed.Operator("a", r.Now)}
	r.SubmitExpect(pci.Success, trader.Operator.Sign("market.pay", fsmrig.RegionData("to", owner, "amount_micro", 100*gpu*fsmrig.Credit), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{42}
	}))
	r.SubmitExpect(pci.Success, trader.Agent.Sign("market.issue", fsmrig.RegionData("resource", "gpu", "quantity", gpu, "price_micro", 5*fsmrig.Credit), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{43}
	}))
}

// accessData returns valid data of an access action, for a holder with this label and role.
func accessData(d *federation.Document, actionName, label string, role grant.Role) map[string]any {
	line := fsmrig.PublicKey("line")

	var draft pci.Draft
	switch actionName {
	case action.AccessInvite:
		return grant.Invite{Name: "n", Role: role, Key: line}.Data(d, "a")
	case action.AccessGrant:
		return grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: fsmrig.PublicKey(label)}}}.Data(d, "a")
	case action.AccessRevoke:
		return grant.RevokeData(d, "a", grant.Ref{Name: "n", Key: line})
	case action.AccessJoin:
		draft, _ = grant.JoinDraft(d, "a", line, grant.Invitee{Role: role, Key: fsmtest.Key(label)})
	case action.AccessRegister:
		draft, _ = grant.RegisterDraft(d, "a", fsmrig.PublicKey("workstation"), "workstation.agent", fsmtest.Key(label))
	default:
		draft, _ = grant.RenewDraft(d, "a", fsmrig.PublicKey(label))
	}

	data := map[string]any{}
	for _, field := range draft.Data.Fields() {
		data[field.Name] = field.Value
	}
	return data
}

// someAnalyses returns an analysis of each kind, for generated workloads.
func someAnalyses() []*outcome.Analysis {
	return []*outcome.Analysis{
		nil, fsmrig.AnalysisOf(fsmrig.WritesFiles), fsmrig.AnalysisOf(fsmrig.DeletesHome), fsmrig.AnalysisOf(fsmrig.DiscardsEdits), fsmrig.AnalysisOf(effect.UnknownTool()), fsmrig.AnalysisWithAmount(5),
		{DryRun: true, Cleared: []string{"a"}, Held: []string{"b"}},
		{Gap: outcome.GapDirectories},
		{Gap: outcome.GapDisk},
		{ReadOnly: true},
		{Policy: "stale"},
	}
}

// encodeWithAnalyses returns the command for a batch of proofs. It calls analyze for each one that names a tool.
func encodeWithAnalyses(r *fsmrig.Rig, envs []*pci.Envelope, analyze func() *outcome.Analysis) []byte {
	canonical := make([][]byte, len(envs))
	analyses := make([]*outcome.Analysis, len(envs))
	for i, env := range envs {
		canonical[i] = env.Canonical()
		if pci.ReadObject(env.Payload.Data).Has("tool") {
			analyses[i] = r.WithActivePolicy(analyze())
		}
	}
	return fsm.EncodeProofs(r.Now, canonical, analyses...)
}

// overBudgetCalls signs one call more than a new session of the tier nano allows.
func overBudgetCalls(agent *fsmtest.Sender, id string) []*pci.Envelope {
	calls := []*pci.Envelope{agent.Sign("session.transition", fsmtest.Transition(id, "computing", "tier", "nano", "region", "a"), agent.Document)}
	for i := range budget.Nano.Calls() {
		calls = append(calls, agent.Sign("session.transition", fsmtest.Transition(id, "computing", "previous", "done"), headOf(calls[i])))
	}
	return calls
}

// mostEffects returns the largest number of effects that a step may have.
func mostEffects() []any {
	var labels effect.Labels
	for i := range effect.LabelsMax {
		labels = labels.Union(effect.Labels(fmt.Sprintf("%0*d", effect.LabelBytesMax/2, i))) // or no proof holds them
	}

	var all []effect.Effect
	for _, where := range effect.Places() {
		for _, what := range []effect.Noun{"code", "data", "files", "history"} {
			all = append(all, effect.Effect{Does: "run", What: what, Where: where, Labels: labels})
		}
	}
	return fsmrig.EffectsData(effect.Normalize(all))
}

// injectionReportData returns payload.data of pattern.report.
func injectionReportData(text any) map[string]any {
	return map[string]any{"region": "a", "conversation": "0123456789abcdef", "text": text}
}

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

var targetStates = []string{
	"active", "computing", "validated", "committed", "suspended", "resumed", "failed", "recovered", "terminated",
}

// countFeatures counts the ledger's entries that use each part of the gates.
func countFeatures(r *fsmrig.Rig, into map[string]int) {
	r.T.Helper()
	v := r.View()
	for i := range r.Size() {
		e, err := v.Entry(i)
		if err != nil {
			r.T.Fatal(err)
		}
		if e.Envelope == nil {
			continue
		}

		out := &e.Outcome
		accepted := out.Code == pci.Success
		for name, used := range map[string]bool{
			"added effects":            e.Analysis != nil && len(out.Added) > 0,
			"a call that opens":        e.OpensSession() && out.Fate != nil,
			"a previous result":        accepted && pci.ReadObject(e.Envelope.Payload.Data).Has("previous"),
			"a call held by a breaker": out.Ruling != nil && out.Ruling.Rule == fate.BreakerRuleName,
			"a reset":                  accepted && e.Envelope.Payload.Action == action.AgentReset,
			"an exhausted budget":      out.Reason == outcome.ReasonBudgetExceeded,
		} {
			count := into[name]
			if used {
				count++
			}
			into[name] = count
		}
	}
}

// wantFeatures fails the test for each feature that [countFeatures] found in no entry.
func wantFeatures(t *testing.T, features map[string]int) {
	t.Helper()
	t.Log(features)
	for name, count := range features {
		if count == 0 {
			t.Errorf("no entry has %s", name)
		}
	}
}

// readEntry reads an entry on any goroutine.
func readEntry(r *fsmrig.Rig, index int64) (*entry.Entry, error) {
	v, err := r.Machine.View()
	if err != nil {
		return nil, err
	}
	e, err := v.Entry(index)
	return e, errors.Join(err, v.Close())
}

// canonicalProofs returns the canonical encoding of each proof.
func canonicalProofs(envs []*pci.Envelope) [][]byte {
	encoded := make([][]byte, len(envs))
	for i, e := range envs {
		encoded[i] = e.Canonical()
	}
	return encoded
}
