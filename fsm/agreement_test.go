package fsm_test

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/gate"
	"github.com/bizra/bizra/pci"
)

// TestGateAgreesWithTheRegion judges random steps with package gate, as `bizra check --proof` does, and then
// submits them to a region. The results must agree.
func TestGateAgreesWithTheRegion(t *testing.T) {
	for name, edit := range map[string]func(*constitution.Constitution){
		"default": func(*constitution.Constitution) {},
		"geometric": func(c *constitution.Constitution) {
			c.Thresholds.FateMin, c.Composite.Rule = 0.9, constitution.Geometric
		},
	} {
		t.Run(name, func(t *testing.T) {
			law := fsmtest.Constitution(string(constitution.DefaultText()))
			edit(&law)
			law.Thresholds.PassRateMargin = 1
			law.Breaker.After = 1_000_000
			law.Limits.RefusalsPerMinute = 1_000_000
			r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution = law }))
			w := r.worker("alice")
			random := rand.New(rand.NewPCG(1, 2))
			decided := map[gate.DecidedBy]int{}
			for i := range 2000 {
				env := w.random(random)
				v, err := gate.Predict(&law, env.Payload.Action, env.Payload.Data, gate.Claims{
					Ihsan:      env.Metadata.IhsanScore,
					SNR:        env.Metadata.SNRScore,
					PolicyHash: env.Payload.PolicyHash,
				})
				if err != nil {
					t.Fatalf("step %d: %v", i, err)
				}

				decided[v.DecidedBy]++
				rec := r.submit(env)[0]
				if rec.Accepted() {
					w.head = rec.Head
					w.next++
				}
				if want := codeOf(v.DecidedBy); rec.Code != want || v.DecidedBy == gate.ByRule && rec.Reason != v.Step.Reason {
					t.Errorf("step %d: the gate says %s, and the region %v: %s",
						i, v.DecidedBy, rec.Code, rec.Message())
				}
				if rec.Fate != nil && !reflect.DeepEqual(*rec.Fate, v.Step.Scores) || v.DecidedBy != gate.BySNR && v.DecidedBy != gate.ByScores && !reflect.DeepEqual(rec.Ruling, v.Step.RuleDecision) {
					t.Errorf("step %d: the gate has %+v, the region %+v and %+v", i, v.Step, rec.Ruling, rec.Fate)
				}
				r.now += 100
			}

			if decided[gate.ByRule] < 50 || decided[gate.BySNR] < 50 || decided[gate.ByNone] < 50 || decided[gate.ByScores] < 50 {
				t.Errorf("decided by %v: some gates were hardly met", decided)
			}
		})
	}
}

// random returns the worker's next step, with random effects, type, words and claim.
func (w *worker) random(r *rand.Rand) *pci.Envelope {
	pick := func(values []string) string { return values[r.IntN(len(values))] }
	more := []any{
		"operation_type", pick([]string{"read", "write", "execute", "unknown"}), "intent",
		pick([]string{"advance session", "go on"}),
	}
	if w.next%len(round) == 1 && r.IntN(6) > 0 {
		var effects []effect.Effect
		for range r.IntN(3) {
			effects = append(effects, effect.Effect{
				Does:  effect.Verbs()[r.IntN(len(effect.Verbs()))],
				What:  effect.Things()[r.IntN(len(effect.Things()))],
				Where: effect.Places()[r.IntN(len(effect.Places()))],
				Whole: r.IntN(2) == 0,
			})
		}
		more = append(more, "effects", asMembers(effects))
	}

	if r.IntN(3) == 0 {
		more = append(more, "approval", "click")
	}

	w.NowMillis = w.r.now
	return w.Sign(action.SessionTransition, to("of-alice", round[w.next%len(round)], more...), w.head, snr([]float64{0.99, 0.97, 0.95, 0.8}[r.IntN(4)]))
}

// asMembers is data.effects for effects in any order.
func asMembers(effects []effect.Effect) []any {
	list := make([]any, 0, len(effects))
	for _, e := range effect.Normalize(effects) {
		list = append(list, e.Fields())
	}
	return list
}

func codeOf(d gate.DecidedBy) pci.Code {
	switch d {
	case gate.ByNone:
		return pci.Success
	case gate.BySNR:
		return pci.RejectSNRBelowMin
	case gate.ByRule, gate.ByScores:
		return pci.RejectFateViolation
	default:
		return pci.RejectInternalError
	}
}
