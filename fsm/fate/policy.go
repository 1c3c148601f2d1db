package fate

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/enum"
	"github.com/bizra/bizra/fsm/exact"
)

const (
	// ThresholdDefault is the default composite score that an operation must reach.
	ThresholdDefault = 0.95
	// Tolerance is how far below the threshold a composite may be, because of rounding: 0.7+0.1+0.1+0.1 is less than 1.
	Tolerance = 1e-9
	// ScoreFloor is the lowest score in the geometric mean, since 0 has no logarithm.
	ScoreFloor = 1e-10

	// weightMax keeps the sum of four weights finite.
	weightMax = 1e9
)

// ErrConfig is returned by [New] if a value is out of range.
var ErrConfig = errors.New("fate: bad configuration")

// Dimension is one of the four scores.
type Dimension uint8

// The dimensions. If several are the weakest, the first one counts.
const (
	Fidelity Dimension = iota
	Accountability
	Transparency
	Ethics
	dimensions = 4
)

//nolint:gochecknoglobals // constant
var names = enum.Names[Dimension]{Kind: "dimension", List: []string{
	Fidelity: "fidelity", Accountability: "accountability",
	Transparency: "transparency", Ethics: "ethics",
}}

func (d Dimension) String() string { return names.String(d) }

// MarshalText implements encoding.TextMarshaler.
func (d Dimension) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Dimension) UnmarshalText(name []byte) error { return names.Read(name, d) }

// Of returns the score of a dimension.
func (s Scores) Of(d Dimension) float64 {
	if d >= dimensions {
		return 0
	}
	return [...]float64{s.Fidelity, s.Accountability, s.Transparency, s.Ethics}[d]
}

// Weakest returns the dimension with the lowest score.
func (s Scores) Weakest() Dimension {
	weakest := Fidelity
	least := s.Fidelity
	if s.Accountability < least {
		weakest = Accountability
		least = s.Accountability
	}
	if s.Transparency < least {
		weakest = Transparency
		least = s.Transparency
	}
	if s.Ethics < least {
		weakest = Ethics
	}
	return weakest
}

// Rule says how the scores are combined.
type Rule uint8

// The rules.
const (
	// Product multiplies the scores.
	Product Rule = iota + 1
	// Geometric is the weighted geometric mean exp(Σ wᵢ·log(max(sᵢ, [ScoreFloor]))), with weights that sum to 1.
	Geometric
)

func (r Rule) String() string {
	switch r {
	case Product:
		return "product"
	case Geometric:
		return "geometric"
	default:
		return fmt.Sprintf("rule(%d)", uint8(r))
	}
}

// Config configures a [Policy].
type Config struct {
	Rule Rule // default: [Product]
	// Threshold is what the composite score must reach, above 0 and at most 1. Default: [ThresholdDefault].
	Threshold float64
	// Weights are the weights of the geometric mean by [Dimension]. They must not be negative and are divided by their
	// sum. Default: equal weights. The product has none.
	Weights [dimensions]float64
}

func (c Config) withDefaults() Config {
	c.Rule = cmp.Or(c.Rule, Product)
	c.Threshold = cmp.Or(c.Threshold, ThresholdDefault)
	if c.Rule == Geometric && c.Weights == [dimensions]float64{} {
		c.Weights = [dimensions]float64{1, 1, 1, 1}
	}
	return c
}

func (c Config) validate() error {
	if c.Rule != Product && c.Rule != Geometric {
		return fmt.Errorf("%w: Rule is %v, want %v or %v", ErrConfig, c.Rule, Product, Geometric)
	}
	if !(c.Threshold > 0 && c.Threshold <= 1) {
		return fmt.Errorf("%w: Threshold is %v, want above 0 and at most 1", ErrConfig, c.Threshold)
	}
	if c.Rule == Product && c.Weights != [dimensions]float64{} {
		return fmt.Errorf("%w: Weights are %v, but the product has none", ErrConfig, c.Weights)
	}

	for i, w := range c.Weights {
		if !(w >= 0 && w <= weightMax) {
			return fmt.Errorf("%w: Weights of %v is %v, want 0 to %v", ErrConfig, Dimension(i), w, weightMax)
		}
	}

	return nil
}

// Policy is a valid [Config]. The zero Policy refuses everything.
type Policy struct {
	rule      Rule
	threshold float64
	weights   [dimensions]float64 // of the geometric mean; they sum to 1
}

// New creates a policy. The error is [ErrConfig].
func New(config Config) (Policy, error) {
	c := config.withDefaults()
	if err := c.validate(); err != nil {
		return Policy{}, err
	}

	p := Policy{rule: c.Rule, threshold: c.Threshold}
	if c.Rule == Geometric {
		total := c.Weights[0] + c.Weights[1] + c.Weights[2] + c.Weights[3]
		for i, w := range c.Weights {
			p.weights[i] = w / total
		}
	}

	return p, nil
}

// Composite combines the scores to one number in [0, 1]. A higher score never lowers it.
func (p *Policy) Composite(s Scores) float64 {
	switch p.rule {
	case Product:
		return float64(s.Fidelity * s.Accountability * s.Transparency * s.Ethics)
	case Geometric:
		sum := float64(p.weights[Fidelity]*exact.Log(max(s.Fidelity, ScoreFloor))) +
			float64(p.weights[Accountability]*exact.Log(max(s.Accountability, ScoreFloor))) +
			float64(p.weights[Transparency]*exact.Log(max(s.Transparency, ScoreFloor))) +
			float64(p.weights[Ethics]*exact.Log(max(s.Ethics, ScoreFloor)))
		return min(1, exact.Exp(sum))
	default:
		return 0
	}
}

// Passes reports whether a composite reaches the threshold.
func (p *Policy) Passes(composite float64) bool {
	return p.rule != 0 && composite >= p.threshold-Tolerance
}

// ScoreDecision is the result of judging an operation.
type ScoreDecision struct {
	Scores    Scores    `json:"scores"`
	Composite float64   `json:"composite"`
	Threshold float64   `json:"threshold"`
	Weakest   Dimension `json:"weakest"`
	Passed    bool      `json:"passed"`
	// Gaps lists what lowers the composite score of a refused operation, most useful change first. Closing all required
	// gaps makes it pass.
	Gaps []Gap `json:"gaps,omitempty"`
}

// Judge scores an operation and decides whether it may happen. It allocates only to explain a refusal.
func (p *Policy) Judge(o *Operation) (decision ScoreDecision) {
	s := o.Scores()
	composite := p.Composite(s)
	decision.Scores = s
	decision.Composite = composite
	decision.Threshold = p.threshold
	decision.Weakest = s.Weakest()
	decision.Passed = p.Passes(composite)
	if !decision.Passed {
		decision.Gaps = p.gaps(o)
	}
	return decision
}
