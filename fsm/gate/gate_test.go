package gate_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/gate"
	"github.com/bizra/bizra/pci"
)

const building = `{"session":"s","to":"computing","operation":"use_bash","operation_type":"execute","intent":"see whether it builds",
	"input":{"command":"make"},"meta":{"description":"a tool call"},"effects":[{"does":"run","what":"code","where":"project"}]}`

// The first gate that refuses decides.
func TestPredict(t *testing.T) {
	law, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	const home, edits = `"does":"delete","what":"files","where":"home","whole":true`, `"does":"delete","what":"edits","where":"project","whole":true`
	with := func(from, to string) string {
		changed := strings.Replace(building, from, to, 1)
		if changed == building {
			t.Fatalf("%s is not in the proof", from)
		}
		return changed
	}

	const effects = `"does":"run","what":"code","where":"project"`
	removal, discard := with(effects, home), with(effects, edits)
	good := gate.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: law.PolicyHash()}
	call := `"approval":"` + strings.Repeat("0a", 32) + `","meta"`
	for _, c := range []struct {
		name, data string
		claims     gate.Claims
		want       gate.DecidedBy
		says       string
	}{
		{"all well", building, good, gate.ByNone, ""},
		{"not signed yet", building, gate.Claims{Ihsan: 0.99, SNR: 0.95}, gate.ByNone, ""},
		{
			"ihsan before all", removal,
			gate.Claims{Ihsan: 0.9, SNR: 0.5, PolicyHash: "x"},
			gate.ByIhsan,
			"ihsan_score of at least 0.95",
		},
		{
			"snr before the hash", removal,
			gate.Claims{Ihsan: 0.99, SNR: 0.5, PolicyHash: "x"},
			gate.BySNR,
			"snr_score of at least 0.85",
		},
		{
			"the hash before rules", removal,
			gate.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: "x"},
			gate.ByPolicyHash,
			"sign again with policy_hash",
		},
		{
			"a rule that denies", removal, good, gate.ByRule,
			`rule "home-or-system" denies this call, because it would delete all files in home.`,
		},
		{"no approval helps against it", strings.Replace(removal, `"meta"`, call, 1), good, gate.ByRule, "denies"},
		{"a rule that asks", discard, good, gate.ByRule, "has signed approval.grant"},
		{"a click", strings.Replace(discard, `"meta"`, `"approval":"click","meta"`, 1), good, gate.ByNone, ""},
		{"a signed approval", strings.Replace(discard, `"meta"`, call, 1), good, gate.ByRule, "approval"},
		{"no effects", with(`,"effects":[{`+effects+`}]`, ""), good, gate.ByRule, "must say in data.effects"},
		{
			"a read needs none", strings.Replace(with(`,"effects":[{`+effects+`}]`, ""), "execute", "read", 1), good,
			gate.ByNone, "",
		},
		{
			"a read that writes",
			strings.Replace(with(effects, `"does":"write","what":"files","where":"project"`), "execute", "read", 1),
			good, gate.ByScores, "does not cover what it does: write",
		},
		{
			"an SNR that opens the gate but not the scores", building,
			gate.Claims{Ihsan: 0.99, SNR: 0.9},
			gate.ByScores, "snr must be at least",
		},
		{"no input", with(`{"command":"make"}`, "null"), good, gate.ByScores, "give input"},
		{
			"toxic by its own declaration", with(`{"description"`, `{"toxicity_detected":true,"description"`), good,
			gate.ByScores, "toxicity_detected",
		},
	} {
		v, err := gate.Predict(law, "session.transition", parse(t, c.data), c.claims)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		says := strings.Join(v.ToPass(), "; ")
		if v.DecidedBy != c.want || v.Passed() != (says == "") || !strings.Contains(says, c.says) {
			t.Errorf("%s: decided by %s, want %s; to pass it takes %q, want %q in it",
				c.name, v.DecidedBy, c.want, says, c.says)
		}
	}

	if v, err := gate.Predict(law, "session.open", parse(t, removal), good); err != nil || v.Step != nil || !v.Passed() {
		t.Errorf("an action that is no transition was judged as one: %+v, %v", v, err)
	}
	if _, err := gate.Predict(law, "session.transition", parse(t, `{"session":"s"}`), good); pci.CodeOf(err) != pci.RejectSchema {
		t.Errorf("data that is no transition's: %v", err)
	}
}

func parse(t *testing.T, data string) pci.Value {
	t.Helper()
	v, err := pci.Parse([]byte(data), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}
