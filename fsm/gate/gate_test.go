package gate_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/gate"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
)

const building = `{"session":"s","tool":"Bash",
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
	good := gate.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: law.PolicyHash(), Attended: true}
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
			"redo the work",
		},
		{
			"snr before the hash", removal,
			gate.Claims{Ihsan: 0.99, SNR: 0.5, PolicyHash: "x"},
			gate.BySNR,
			"redo the work",
		},
		{
			"the hash before rules", removal,
			gate.Claims{Ihsan: 0.99, SNR: 0.95, PolicyHash: "x"},
			gate.ByPolicyHash,
			"sign again with policy_hash",
		},
		{
			"a rule that denies", removal, good, gate.ByFate,
			`rule "home-or-system" denies this call, because it would delete all files in home.`,
		},
		{"no approval helps against it", strings.Replace(removal, `"meta"`, call, 1), good, gate.ByFate, "denies"},
		{"a rule that asks", discard, good, gate.ByFate, "has signed approval.grant"},
		{"a click", strings.Replace(discard, `"meta"`, `"approval":"click","meta"`, 1), good, gate.ByNone, ""},
		{"a signed approval", strings.Replace(discard, `"meta"`, call, 1), good, gate.ByFate, "approval"},
		{
			"a click by an unattended agent", with(`"meta"`, `"approval":"click","meta"`),
			gate.Claims{Ihsan: 1, SNR: 1},
			gate.ByFate, "registered as attended",
		},
		{"no effects", with(`,"effects":[{`+effects+`}]`, ""), good, gate.ByNone, ""},
		{"a region", with(`"meta"`, `"region":"a","meta"`), good, gate.ByNone, ""},
		{"an SNR between the two minimums", building, gate.Claims{Ihsan: 0.99, SNR: 0.9}, gate.ByFate, "fate/snr"},
		{"a private payment", with(effects, `"does":"send","what":"money","where":"remote"`), good, gate.ByFate, "disclose"},
	} {
		v, err := gate.Predict(law, nil, "session.transition", parse(t, c.data), c.claims, nil)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		says := strings.Join(v.ToPass(), "; ")
		if v.DecidedBy != c.want || v.Passed() != (says == "") || !strings.Contains(says, c.says) {
			t.Errorf("%s: decided by %s, want %s; to pass it takes %q, want %q in it",
				c.name, v.DecidedBy, c.want, says, c.says)
		}
	}

	if v, err := gate.Predict(law, nil, "session.open", parse(t, removal), good, nil); err != nil || v.Step != nil || !v.Passed() {
		t.Errorf("an action that is no transition was judged as one: %+v, %v", v, err)
	}
	if _, err := gate.Predict(law, nil, "session.transition", parse(t, `{"session":"s"}`), good, nil); pci.CodeOf(err) != pci.RejectSchema {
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
