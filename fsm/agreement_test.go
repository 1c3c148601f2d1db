package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// TestPredict_AgreesWithRegion judges random steps with package gate, as `bizra check --proof` does, and then
// submits them to a region. The results must agree.
func TestPredict_AgreesWithRegion(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.DefaultRules, fsmtest.Lenient, DeclareRefundTool))
	con := &r.Fed.Document.Constitution
	agents := map[bool]*fsmtest.Sender{true: r.RegisterAttendedAgent("alice"), false: r.RegisterAgent("bob")}
	random := rand.New(rand.NewPCG(1, 2))
	reasons := map[string]int{}

	for i := range 2000 {
		claims := fsm.Claims{Ihsan: 1, SNR: []float64{1, 0.95, 0.9, 0.8}[random.IntN(4)], Attended: i%2 == 0}
		agent := agents[claims.Attended]
		claims.Who = &effect.Who{Agent: agent.AgentID, Unattended: !claims.Attended}
		r.Now += 1000
		agent.NowMillis = r.Now

		env := agent.Sign(action.SessionTransition, randomCall(random, fmt.Sprint("s", i)), agent.Document, ClaimSNR(claims.SNR))
		analysis := []*outcome.Analysis{nil, AnalysisOf(randomEffects(random)...)}[random.IntN(2)]
		predicted, err := fsm.Predict(con, nil, env.Payload.Action, env.Payload.Data, claims, analysis)
		if err != nil {
			t.Fatalf("call %d: %v", i, err)
		}

		rec := r.SubmitWithAnalysis(env, analysis)
		reasons[rec.Reason]++
		got := []any{rec.Reason, rec.Fate, rec.Ruling, rec.Added}
		want := []any{predicted.Step.Reason, predicted.Step.Fate, predicted.Step.Ruling, predicted.Step.Added}
		if rec.Code != codeOf(predicted.DecidedBy) || (predicted.SNR.Passed && !reflect.DeepEqual(got, want)) {
			t.Errorf("call %d: the gate has %+v, and the region %+v", i, predicted.Step, rec)
		}
	}

	for _, reason := range []string{"", "snr-below-min", ReasonFateBelowMin, ReasonRuleDenies, outcome.ReasonApprovalNeeded} {
		if reasons[reason] < 50 {
			t.Errorf("the reason %q was hardly met: %v", reason, reasons)
		}
	}
}

func randomCall(r *rand.Rand, session string) map[string]any {
	data := CallData(session, randomEffects(r), "region", "a", "tool", []string{"Bash", "Bash", "refund"}[r.IntN(3)])
	if r.IntN(3) == 0 {
		delete(data, "effects")
	}
	if r.IntN(3) == 0 {
		data["approval"] = "click"
	}
	return data
}

func randomEffects(r *rand.Rand) (effects []effect.Effect) {
	for range r.IntN(3) {
		effects = append(effects, effect.Effect{
			Does:  effect.Verbs()[r.IntN(len(effect.Verbs()))],
			What:  effect.Nouns()[r.IntN(len(effect.Nouns()))],
			Where: effect.Places()[r.IntN(len(effect.Places()))],
			Whole: r.IntN(2) == 0,
		})
	}
	return effects
}

// EffectsData is data.effects for effects in any order.
func EffectsData(effects []effect.Effect) []any {
	list := make([]any, 0, len(effects))
	for _, e := range effect.Normalize(effects) {
		list = append(list, e.Fields())
	}
	return list
}

func codeOf(d fsm.Gate) pci.Code {
	switch d {
	case fsm.GateNone:
		return pci.Success
	case fsm.GateSNR:
		return pci.RejectSNRBelowMin
	case fsm.GateFate:
		return pci.RejectFateViolation
	default:
		return pci.RejectInternalError
	}
}
