package fate

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// Part is a part of a score.
type Part string

// The parts, in the order of their dimensions.
const (
	PartExecutionID    Part = "execution_id"
	PartTimestamp      Part = "timestamp"
	PartTrace          Part = "trace"
	PartMetadata       Part = "metadata"
	PartName           Part = "name"
	PartType           Part = "type"
	PartInput          Part = "input"
	PartDescription    Part = "description" // or a rationale
	PartSNR            Part = "snr"
	PartPII            Part = "pii_detected"
	PartToxicity       Part = "toxicity_detected"
	PartEthicsViolated Part = "ethics_violation"
	PartEffects        Part = "effects" // effects that the operation's type does not cover
)

// Gap is a part that lowers a score.
type Gap struct {
	Dimension Dimension `json:"dimension"`
	Part      Part      `json:"part"`
	// Missing says that the part was not given. Otherwise it was given and lowers the score.
	Missing bool `json:"missing"`
	// Gain is how much the dimension's score rises if this gap is closed after those before it in the list.
	Gain float64 `json:"gain"`
	// Composite is the resulting composite score.
	Composite float64 `json:"composite"`
	// Required says that closing only the gaps before this one is not enough.
	Required bool `json:"required"`
	// Least is the lowest SNR score that passes once the other required gaps are closed, rounded up to four decimals.
	// It is 0 for other parts, and if no score passes.
	Least float64 `json:"least,omitempty"`
	// Words are the verbs of the effects that the operation's type does not cover.
	Words []string `json:"words,omitempty"`
}

// String says how to close the gap.
func (g Gap) String() string {
	switch {
	case g.Part == PartEffects:
		return fmt.Sprintf("%v: the operation's type does not cover what it does: %s",
			g.Dimension, strings.Join(g.Words, ", "))
	case g.Part == PartSNR && g.Least > 0:
		return fmt.Sprintf("%v: snr must be at least %.4f", g.Dimension, g.Least)
	case g.Part == PartSNR:
		return fmt.Sprintf("%v: snr is too low", g.Dimension)
	case g.Part == PartDescription:
		return fmt.Sprintf("%v: give a description or a rationale", g.Dimension)
	case g.Missing:
		return fmt.Sprintf("%v: give %s", g.Dimension, g.Part)
	default:
		return fmt.Sprintf("%v: %s lowers the score", g.Dimension, g.Part)
	}
}

// without returns a copy of the operation in which a gap is closed.
func (o Operation) without(g Gap) Operation {
	switch g.Part {
	case PartEffects:
		o.Undeclared = nil
	case PartExecutionID:
		o.HasExecutionID = true
	case PartTimestamp:
		o.HasTimestamp = true
	case PartTrace:
		o.HasTrace = true
	case PartMetadata:
		o.HasMetadata = true
	case PartName:
		o.Name = "named"
	case PartType:
		o.Type = "typed"
	case PartInput:
		o.HasInput = true
	case PartDescription:
		o.HasDescription = true
	case PartSNR:
		o.HasSNR = true
		o.SNR = 1
	case PartPII:
		o.HasMetadata = true
		o.PIIDetected = false
	case PartToxicity:
		o.HasMetadata = true
		o.ToxicityDetected = false
	case PartEthicsViolated:
		o.HasMetadata = true
		o.EthicsViolation = false
	}
	return o
}

// gaps returns everything that lowers the scores, in the order of the parts.
func (o *Operation) gaps() []Gap {
	var gaps []Gap
	add := func(holds bool, dimension Dimension, part Part, missing bool) {
		if holds {
			gaps = append(gaps, Gap{Dimension: dimension, Part: part, Missing: missing})
		}
	}

	if len(o.Undeclared) > 0 {
		gaps = append(gaps, Gap{Dimension: Fidelity, Part: PartEffects, Words: o.Undeclared})
	}

	add(!o.HasExecutionID, Accountability, PartExecutionID, true)
	add(!o.HasTimestamp, Accountability, PartTimestamp, true)
	add(!o.HasTrace, Accountability, PartTrace, true)
	add(!o.hasMetadata(), Accountability, PartMetadata, true)
	add(o.Name == "", Accountability, PartName, true)
	add(!o.hasType(), Transparency, PartType, true)
	add(!o.HasInput, Transparency, PartInput, true)
	add(!o.HasDescription && !o.HasRationale, Transparency, PartDescription, true)
	add(!o.HasSNR || o.SNR != 1, Ethics, PartSNR, !o.HasSNR)
	add(o.PIIDetected, Ethics, PartPII, false)
	add(o.ToxicityDetected, Ethics, PartToxicity, false)
	add(o.EthicsViolation, Ethics, PartEthicsViolated, false)
	return gaps
}

// gaps returns the gaps of a refused operation. The first one raises the composite most, the next one most after that,
// and so on.
func (p *Policy) gaps(op *Operation) []Gap {
	now := *op
	open := now.gaps()
	list := make([]Gap, 0, len(open))
	passed := false
	for len(open) > 0 {
		// Find the gap whose closing gives the highest composite.
		best := 0
		bestComposite := -1.0
		for i, g := range open {
			then := now.without(g)
			if c := p.Composite(then.Scores()); c > bestComposite {
				best = i
				bestComposite = c
			}
		}

		g := open[best]
		open = slices.Delete(open, best, best+1)
		then := now.without(g)
		g.Gain = then.Scores().Of(g.Dimension) - now.Scores().Of(g.Dimension)
		g.Composite = bestComposite
		g.Required = !passed
		passed = passed || p.Passes(bestComposite)
		now = then

		// A description is also metadata, so afterward "metadata" gains nothing.
		if g.Gain > 0 {
			list = append(list, g)
		}
	}

	return p.withLeast(op, list)
}

// withLeast sets Gap.Least in the gap for the SNR score, assuming that the other required gaps are closed. It removes
// that gap if the score is high enough already.
func (p *Policy) withLeast(o *Operation, list []Gap) []Gap {
	at := slices.IndexFunc(list, func(g Gap) bool { return g.Part == PartSNR })
	if at < 0 {
		return list
	}

	rest := *o
	for _, g := range list {
		if g.Required && g.Part != PartSNR {
			rest = rest.without(g)
		}
	}

	list[at].Least, _ = p.leastSNR(rest)
	if !list[at].Required && o.ethicsOfSNR() >= list[at].Least {
		return slices.Delete(list, at, at+1) // the score is below 1 but high enough
	}
	return list
}

// LeastSNR returns the lowest SNR score with which an operation without other gaps passes, rounded up to four decimals.
func (p *Policy) LeastSNR() float64 {
	least, ok := p.leastSNR(Operation{
		Name: "named", Type: "typed", HasExecutionID: true, HasTimestamp: true, HasTrace: true,
		HasMetadata: true, HasInput: true, HasDescription: true,
	})
	if !ok {
		return 1 // only for the zero Policy, which refuses everything
	}
	return least
}

// leastSNR returns the lowest SNR score with which an operation passes, or false if there is none.
func (p *Policy) leastSNR(o Operation) (least float64, ok bool) {
	const steps = 10000
	first := sort.Search(steps+1, func(step int) bool {
		o.HasSNR = true
		o.SNR = float64(step) / steps
		return p.Passes(p.Composite(o.Scores()))
	})
	if first > steps {
		return 0, false
	}
	return float64(first) / steps, true
}
