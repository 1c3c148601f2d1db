package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

const buildCallJSON = `{"session":"s","tool":"Bash",
	"input":{"command":"make"},"meta":{"description":"a tool call"},"effects":[{"does":"run","what":"code","where":"project"}]}`

// The first gate that denies decides.
func TestPredict(t *testing.T) {
	con, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	const home, edits = `"does":"delete","what":"files","where":"home","whole":true`, `"does":"delete","what":"edits","where":"project","whole":true`
	with := func(from, to string) string {
		changed := strings.Replace(buildCallJSON, from, to, 1)
		if changed == buildCallJSON {
			t.Fatalf("%s is not in the proof", from)
		}
		return changed
	}

	const effects = `"does":"run","what":"code","where":"project"`
	removal, discard := with(effects, home), with(effects, edits)
	good := fsm.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: con.PolicyHash(), Attended: true}
	call := `"approval":"` + strings.Repeat("0a", 32) + `","meta"`
	for _, c := range []struct {
		name, data string
		claims     fsm.Claims
		want       fsm.Gate
		says       string
	}{
		{"all well", buildCallJSON, good, fsm.GateNone, ""},
		{"not signed yet", buildCallJSON, fsm.Claims{Ihsan: 0.99, SNR: 0.95}, fsm.GateNone, ""},
		{
			"ihsan before all", removal,
			fsm.Claims{Ihsan: 0.9, SNR: 0.5, PolicyHash: "x"},
			fsm.GateIhsan,
			"redo the work",
		},
		{
			"snr before the hash", removal,
			fsm.Claims{Ihsan: 0.99, SNR: 0.5, PolicyHash: "x"},
			fsm.GateSNR,
			"redo the work",
		},
		{
			"the hash before rules", removal,
			fsm.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: "x"},
			fsm.GatePolicyHash,
			"sign again with policy_hash",
		},
		{
			"a rule that denies", removal, good, fsm.GateFate,
			`rule "home-or-system" denies this call. Deletes or overwrites a disk`,
		},
		{"no approval helps against it", strings.Replace(removal, `"meta"`, call, 1), good, fsm.GateFate, "denies"},
		{"a rule that asks", discard, good, fsm.GateFate, "signed approval.grant"},
		{"a prompt approval", strings.Replace(discard, `"meta"`, `"approval":"prompt","meta"`, 1), good, fsm.GateNone, ""},
		{"a signed approval", strings.Replace(discard, `"meta"`, call, 1), good, fsm.GateFate, "approval"},
		{
			"a prompt approval by an unattended agent", with(`"meta"`, `"approval":"prompt","meta"`),
			fsm.Claims{Ihsan: 1, SNR: 1},
			fsm.GateFate, "registered as attended",
		},
		{"no effects", with(`,"effects":[{`+effects+`}]`, ""), good, fsm.GateNone, ""},
		{"a region", with(`"meta"`, `"region":"a","meta"`), good, fsm.GateNone, ""},
		{"an SNR between the two minimums", buildCallJSON, fsm.Claims{Ihsan: 0.99, SNR: 0.9}, fsm.GateFate, "fate/snr"},
		{"a private payment", with(effects, `"does":"send","what":"money","where":"remote"`), good, fsm.GateFate, "disclose"},
	} {
		c.claims.Who = &effect.Who{} // may keep its input private
		v, err := fsm.Predict(con, nil, "session.transition", parseValue(t, c.data), c.claims, nil)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		says := strings.Join(v.ToPass(), "; ")
		if v.DecidedBy != c.want || v.Passed() != (says == "") || !strings.Contains(says, c.says) {
			t.Errorf("%s: decided by %s, want %s; to pass it takes %q, want %q in it",
				c.name, v.DecidedBy, c.want, says, c.says)
		}
	}

	if v, err := fsm.Predict(con, nil, "session.open", parseValue(t, removal), good, nil); err != nil || v.Step != nil || !v.Passed() {
		t.Errorf("an action that is no transition was judged as one: %+v, %v", v, err)
	}
	if _, err := fsm.Predict(con, nil, "session.transition", parseValue(t, `{"session":"s"}`), good, nil); pci.CodeOf(err) != pci.RejectSchema {
		t.Errorf("data that is no transition's: %v", err)
	}
}

func parseValue(t *testing.T, data string) pci.Value {
	t.Helper()
	v, err := pci.Parse([]byte(data), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// TestPredict_AgreesWithRegion evaluates random steps with [fsm.Predict], as `bizra check --proof` does, and then
// submits them to a region. The results must agree.
func TestPredict_AgreesWithRegion(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.DefaultRules, fsmtest.Lenient, fsmrig.DeclareRefundTool))
	con := &r.Fed.Document.Constitution
	agents := map[bool]*fsmtest.Sender{true: r.RegisterAttendedAgent("alice"), false: r.RegisterAgent("bob")}
	random := rand.New(rand.NewPCG(1, 2))
	reasons := map[string]int{}

	calls := check.ByTier(500, 2000)
	for i := range calls {
		claims := fsm.Claims{Ihsan: 1, SNR: []float64{1, 0.95, 0.9, 0.8}[random.IntN(4)], Attended: i%2 == 0}
		agent := agents[claims.Attended]
		claims.Who = &effect.Who{Agent: agent.AgentID, Unattended: !claims.Attended}
		r.Now += 1000
		agent.NowMillis = r.Now

		env := agent.Sign(action.SessionTransition, randomCall(random, fmt.Sprint("s", i)), agent.Document, fsmrig.ClaimSNR(claims.SNR))
		analysis := []*outcome.Analysis{nil, fsmrig.AnalysisOf(randomEffects(random)...)}[random.IntN(2)]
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

	for _, reason := range []string{"", "snr-below-min", fsmrig.ReasonFateBelowMin, fsmrig.ReasonRuleDenies, outcome.ReasonApprovalNeeded} {
		if reasons[reason] < calls/40 {
			t.Errorf("the reason %q was hardly met: %v", reason, reasons)
		}
	}
}

func randomCall(r *rand.Rand, session string) map[string]any {
	data := fsmrig.CallData(session, randomEffects(r), "region", "a", "tool", []string{"Bash", "Bash", "refund"}[r.IntN(3)])
	if r.IntN(3) == 0 {
		delete(data, "effects")
	}
	if r.IntN(3) == 0 {
		data["approval"] = "prompt"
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

// codeOf returns the code with which a region denies what a gate has decided against.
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

func TestParseProof_ReadsBarePayload(t *testing.T) {
	given := fsm.Claims{Sender: "alice"}
	name, data, claims, err := fsm.ParseProof([]byte(`{"action":"session.open","data":{"session":"s"}}`), given)
	if err != nil || name != "session.open" || string(data.AppendCanonical(nil)) != `{"session":"s"}` || claims != given {
		t.Errorf("got %q, %v, %+v, %v", name, data, claims, err)
	}

	for _, text := range []string{
		`{"action":`, `{"action":"session.open"}`, `{"action":"session.open","data":{},"extra":1}`, `{"payload":{}}`,
	} {
		if _, _, _, err := fsm.ParseProof([]byte(text), given); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: got %v, want a schema error", text, err)
		}
	}
}
