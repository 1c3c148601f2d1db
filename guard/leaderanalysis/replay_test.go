package leaderanalysis

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
)

func TestReplay(t *testing.T) {
	const (
		plain    = `"tool":"Bash","input":{"command":"rm -rf /"}`
		attached = `"tool":"Write","input":@0,"directories":@1`
		differs  = ""
	)
	type recorded = *outcome.Analysis
	honest := func(a recorded) recorded { return a }
	harmless := func(guard, policy string, gap outcome.Gap) func(recorded) recorded {
		return func(recorded) recorded { return &outcome.Analysis{Guard: guard, Policy: policy, Gap: gap} }
	}

	policy := refundPolicy()
	lie := harmless(GuardVersion(), policy.ID, "")
	for name, c := range map[string]struct {
		fields          string
		leader, auditor int // attachments that they have
		record          func(recorded) recorded
		want            string
	}{
		"honest":          {attached, 2, 2, honest, Confirmed},
		"a lie":           {attached, 2, 2, lie, differs},
		"a plain lie":     {plain, 0, 0, lie, differs},
		"an invented gap": {attached, 2, 2, harmless(GuardVersion(), policy.ID, outcome.GapUnreadable), differs},
		"invented":        {`"tool":"Bash","input":{"digest":"a","ref":"b"}`, 0, 0, lie, differs},
		"skipped":         {plain, 0, 0, func(recorded) recorded { return nil }, differs},
		"an omitted amount": {`"tool":"settle","input":{"amount":900}`, 0, 0, func(a recorded) recorded {
			return &outcome.Analysis{Guard: a.Guard, Policy: "other", Effects: a.Effects, Held: a.Held, Cleared: a.Cleared}
		}, OtherPolicy},
		"another guard":      {plain, 0, 0, harmless("0", policy.ID, ""), OtherGuard},
		"other rules":        {plain, 0, 0, harmless(GuardVersion(), "other", ""), OtherPolicy},
		"erased":             {attached, 2, 0, honest, Unavailable},
		"erased directories": {attached, 2, 1, honest, NoDirectories},
		"private":            {`"tool":"Bash","input":{"digest":"a","ref":"b"}`, 0, 0, honest, Private},
		"dropped":            {attached, 2, 2, func(recorded) recorded { return nil }, differs},
	} {
		data, attachments := stepOf(t, c.fields, `{"content":"x","file_path":"/home/ada/shop/a"}`, shopDirs)
		entry := c.record(New(policy).Analyze(data, attachments[:c.leader], noon))
		got, err := NewEngine().Replay(policy, data, attachments[:c.auditor], noon, entry)
		if got != c.want || errors.Is(err, ErrDiffers) != (c.want == differs) {
			t.Errorf("%s: %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestReplay_ConfirmsStringAmountOfEarlierGuard(t *testing.T) {
	policy := refundPolicy()
	for _, input := range []string{`{"amount":"900"}`, `@0`} {
		data, attachments := stepOf(t, `"tool":"settle","input":`+input, `{"amount":"900"}`)
		recorded := New(policy).Analyze(data, attachments, noon)
		recorded.Amounts[0].Millionths = outcome.InvalidAmount
		if _, err := NewEngine().Replay(policy, data, attachments, noon, recorded); !errors.Is(err, ErrDiffers) {
			t.Errorf("%s: this guard did not count the string: got %v, want %v", input, err, ErrDiffers)
		}

		recorded.Guard = "1-3fa2c81d09be"
		if got, err := NewEngine().Replay(policy, data, attachments, noon, recorded); got != Confirmed {
			t.Errorf("%s: 0.1.0 did not count the string: got %q and %v, want it confirmed", input, got, err)
		}
	}
}
