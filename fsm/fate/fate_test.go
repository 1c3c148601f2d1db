package fate_test

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
)

func mustNew(t rapid.TB, c fate.Config) fate.Policy {
	t.Helper()
	p, err := fate.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// whole returns an operation without gaps.
func whole() fate.Operation {
	return fate.Operation{
		Name: "file_read", Type: "tool", SNR: 0.97, HasSNR: true,
		HasExecutionID: true, HasTimestamp: true, HasTrace: true, HasInput: true, HasDescription: true,
	}
}

func drawOperation(t *rapid.T) fate.Operation {
	text := rapid.SampledFrom([]string{
		"", "file_read", "read file", "write file", "READ  file_read", "Ärger δ", "unknown", "tool",
	})
	b := func(name string) bool { return rapid.Bool().Draw(t, name) }
	return fate.Operation{
		Name: text.Draw(t, "name"), Type: text.Draw(t, "type"),
		Undeclared: rapid.SampledFrom([][]string{nil, {"delete"}}).Draw(t, "undeclared"),
		SNR:        rapid.OneOf(rapid.Float64Range(0, 1), rapid.Float64()).Draw(t, "snr"), HasSNR: b("has snr"),
		HasExecutionID: b("id"), HasTimestamp: b("timestamp"), HasTrace: b("trace"), HasInput: b("input"),
		HasDescription: b("description"), HasRationale: b("rationale"), HasMetadata: b("metadata"),
		PIIDetected: b("pii"), ToxicityDetected: b("toxicity"), EthicsViolation: b("ethics"),
	}
}

func drawPolicy(t *rapid.T) fate.Policy {
	c := fate.Config{
		Rule:      rapid.SampledFrom([]fate.Rule{fate.Product, fate.Geometric}).Draw(t, "rule"),
		Threshold: rapid.Float64Range(0.01, 1).Draw(t, "threshold"),
	}
	if c.Rule == fate.Geometric {
		for i := range c.Weights {
			c.Weights[i] = rapid.Float64Range(0.01, 5).Draw(t, "weight")
		}
	}
	return mustNew(t, c)
}

func TestCompositeIsMonotone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := drawPolicy(t)
		score := rapid.Float64Range(0, 1)
		low := fate.Scores{
			Fidelity:       score.Draw(t, "f"),
			Accountability: score.Draw(t, "a"),
			Transparency:   score.Draw(t, "t"),
			Ethics:         score.Draw(t, "e"),
		}

		high := low
		which := rapid.SampledFrom([]*float64{&high.Fidelity, &high.Accountability, &high.Transparency, &high.Ethics}).Draw(t, "which")
		*which += (1 - *which) * score.Draw(t, "up")
		a, b := p.Composite(low), p.Composite(high)
		if !(a >= 0 && b <= 1) || b < a-1e-15 {
			t.Fatalf("composite of %+v is %v, of %+v %v", low, a, high, b)
		}
	})
}

func TestScoresStayInRange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		o := drawOperation(t)
		s := o.Scores()
		for d := fate.Fidelity; d <= fate.Ethics; d++ {
			if x := s.Of(d); !(x >= 0 && x <= 1) {
				t.Fatalf("%v of %+v is %v", d, o, x)
			}
			if s.Of(s.Weakest()) > s.Of(d) {
				t.Fatalf("weakest of %+v is %v", s, s.Weakest())
			}
		}
	})
}

// mend closes a gap of an operation.
func mend(o *fate.Operation, g fate.Gap) {
	switch g.Part {
	case fate.PartEffects:
		o.Undeclared = nil
	case fate.PartExecutionID:
		o.HasExecutionID = true
	case fate.PartTimestamp:
		o.HasTimestamp = true
	case fate.PartTrace:
		o.HasTrace = true
	case fate.PartMetadata:
		o.HasMetadata = true
	case fate.PartName:
		o.Name = "named"
	case fate.PartType:
		o.Type = "tool"
	case fate.PartInput:
		o.HasInput = true
	case fate.PartDescription:
		o.HasDescription = true
	case fate.PartSNR:
		o.HasSNR, o.SNR = true, g.Least
		if g.Least == 0 {
			o.SNR = 1
		}
	case fate.PartPII:
		o.PIIDetected, o.HasMetadata = false, true
	case fate.PartToxicity:
		o.ToxicityDetected, o.HasMetadata = false, true
	case fate.PartEthicsViolated:
		o.EthicsViolation, o.HasMetadata = false, true
	}
}

// A refused operation must pass once all required gaps are closed, and not before.
func TestMendingPasses(t *testing.T) {
	mendedSome := false
	rapid.Check(t, func(t *rapid.T) {
		p, o := drawPolicy(t), drawOperation(t)

		v := p.Judge(&o)
		if v.Passed {
			if v.Gaps != nil {
				t.Fatalf("passed with gaps: %+v", v)
			}
			return
		}

		mendedSome = true
		required := 0
		for i, g := range v.Gaps {
			if !g.Required {
				if i+1 < len(v.Gaps) && v.Gaps[i+1].Required {
					t.Fatalf("required after optional: %+v", v.Gaps)
				}
				continue
			}

			required++
			if then := p.Judge(&o); then.Passed {
				t.Fatalf("passes before %+v is mended: %+v", g, v)
			}
			mend(&o, g)
		}

		if then := p.Judge(&o); required == 0 || !then.Passed {
			t.Fatalf("%+v mended as %+v asks is still refused: %+v", o, v, then)
		}
	})

	if !mendedSome {
		t.Error("nothing was refused")
	}
}

func TestVerdicts(t *testing.T) {
	gap := func(parts ...fate.Part) []fate.Part { return parts }
	for _, c := range []struct {
		name     string
		change   func(*fate.Operation)
		passed   bool
		weakest  fate.Dimension
		required []fate.Part
		says     string
	}{
		{name: "whole", change: func(*fate.Operation) {}, passed: true, weakest: fate.Ethics},
		{
			name:    "at the threshold but for rounding",
			change:  func(o *fate.Operation) { o.SNR = 0.95 },
			passed:  true,
			weakest: fate.Ethics,
		},
		{
			name:     "below",
			change:   func(o *fate.Operation) { o.SNR = 0.94 },
			weakest:  fate.Ethics,
			required: gap(fate.PartSNR),
			says:     "snr must be at least 0.9500",
		},
		{
			name:     "no type",
			change:   func(o *fate.Operation) { o.Type = "unknown" },
			weakest:  fate.Transparency,
			required: gap(fate.PartType),
			says:     "transparency: give type",
		},
		{
			name:     "bare",
			change:   func(o *fate.Operation) { *o = fate.Operation{Name: "file_read"} },
			weakest:  fate.Accountability,
			required: gap(fate.PartExecutionID, fate.PartTimestamp, fate.PartDescription, fate.PartTrace, fate.PartType, fate.PartInput),
			says:     "accountability: give execution_id",
		},
		{
			name:     "personal data",
			change:   func(o *fate.Operation) { o.PIIDetected = true },
			weakest:  fate.Ethics,
			required: gap(fate.PartPII),
			says:     "pii_detected lowers the score",
		},
		{
			name: "effects that the type does not cover",
			change: func(o *fate.Operation) {
				o.Undeclared = []string{"delete", "send"}
			},
			weakest:  fate.Fidelity,
			required: gap(fate.PartEffects),
			says:     "fidelity: the operation's type does not cover what it does: delete, send",
		},
		{
			name:     "NaN",
			change:   func(o *fate.Operation) { o.SNR = math.NaN() },
			weakest:  fate.Ethics,
			required: gap(fate.PartSNR),
			says:     "at least 0.9500",
		},
		{
			name:     "above one",
			change:   func(o *fate.Operation) { o.SNR = 1.5 },
			weakest:  fate.Ethics,
			required: gap(fate.PartSNR),
			says:     "at least 0.9500",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := whole()
			c.change(&o)
			v := new(mustNew(t, fate.Config{})).Judge(&o)
			if v.Passed != c.passed || v.Weakest != c.weakest {
				t.Errorf("passed %t with weakest %v: %+v", v.Passed, v.Weakest, v)
			}

			var required []fate.Part
			var says []string
			for _, g := range v.Gaps {
				says = append(says, g.String())
				if g.Required {
					required = append(required, g.Part)
				}
			}

			if !slices.Equal(required, c.required) {
				t.Errorf("required are %v, want %v: %+v", required, c.required, v.Gaps)
			}
			if text := strings.Join(says, "; "); !strings.Contains(text, c.says) {
				t.Errorf("it says %q, want %q in it", text, c.says)
			}
		})
	}
}

func TestZeroPolicyLetsNothingPass(t *testing.T) {
	o := whole()
	var zero fate.Policy
	if v := zero.Judge(&o); v.Passed {
		t.Errorf("the zero policy let pass: %+v", v)
	}
}

func TestConfigRefused(t *testing.T) {
	for _, c := range []fate.Config{
		{Rule: 3},
		{Threshold: -0.1},
		{Threshold: 1.01},
		{Threshold: math.NaN()},
		{Weights: [4]float64{1, 1, 1, 1}},
		{Rule: fate.Geometric, Weights: [4]float64{1, -1, 1, 1}},
		{Rule: fate.Geometric, Weights: [4]float64{1, math.Inf(1), 1, 1}},
		{Rule: fate.Geometric, Weights: [4]float64{1, math.NaN(), 1, 1}},
		{Rule: fate.Geometric, Weights: [4]float64{2e9, 1, 1, 1}},
	} {
		if _, err := fate.New(c); !errors.Is(err, fate.ErrConfig) {
			t.Errorf("New(%+v) = %v", c, err)
		}
	}

	p := mustNew(t, fate.Config{Rule: fate.Geometric, Weights: [4]float64{1e9, 1e9, 1e9, 1e9}})
	if v := p.Judge(&fate.Operation{}); v.Threshold != fate.ThresholdDefault {
		t.Errorf("the threshold is %v", v.Threshold)
	}
}

func TestNames(t *testing.T) {
	for d := fate.Fidelity; d <= fate.Ethics; d++ {
		text, err := json.Marshal(d)
		var back fate.Dimension
		if err != nil || json.Unmarshal(text, &back) != nil || back != d {
			t.Errorf("%v is %s in JSON, and back %v", d, text, back)
		}
	}

	var d fate.Dimension
	if err := json.Unmarshal([]byte(`"faith"`), &d); err != nil || d.String() != "dimension(255)" {
		t.Errorf("a dimension of a newer program is read as %v, %v", d, err)
	}
	if s := fate.Rule(9).String() + fate.Dimension(9).String(); s != "rule(9)dimension(9)" || (fate.Scores{Fidelity: 1}).Of(9) != 0 {
		t.Errorf("unknown names: %s", s)
	}
}

func TestNoAllocation(t *testing.T) {
	o := whole()
	p := mustNew(t, fate.Config{})
	g := mustNew(t, fate.Config{Rule: fate.Geometric})
	if n := testing.AllocsPerRun(1000, func() {
		ok := p.Judge(&o).Passed && g.Judge(&o).Passed
		if !ok {
			t.Fatal("refused")
		}
	}); n != 0 {
		t.Errorf("%v allocations for an operation that passes", n)
	}
}

// BenchmarkJudge measures a verdict under the default constitution: it compares the effects of a call with its type,
// computes the four scores and their product. Package constitution measures the rules, which the gate FATE applies
// first.
func BenchmarkJudge(b *testing.B) {
	o, p := whole(), mustNew(b, fate.Config{})
	o.Type = "write"
	effects := []effect.Effect{
		{Does: "read", What: "files", Where: "project"},
		{Does: "write", What: "files", Where: "project"},
	}
	b.ReportAllocs()
	for b.Loop() {
		o.Undeclared = effect.Undeclared(o.Type, effects)
		if v := p.Judge(&o); !v.Passed {
			b.Fatal(v)
		}
	}
}

func BenchmarkJudgeRefusal(b *testing.B) {
	p, o := mustNew(b, fate.Config{}), fate.Operation{Name: "file_read"}
	b.ReportAllocs()
	for b.Loop() {
		if v := p.Judge(&o); v.Passed {
			b.Fatal(v)
		}
	}
}
