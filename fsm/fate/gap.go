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
	PartIntent         Part = "intent"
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
	// Words are the words of the intent that the operation's name lacks, or the effects that its type does not cover.
	Words []string `json:"words,omitempty"`
}

// String says how to close the gap.
func (g Gap) String() string {
	switch {
	case g.Part == PartEffects:
		return fmt.Sprintf("%v: the operation's type does not cover what it does: %s",
			g.Dimension, strings.Join(g.Words, ", "))
	case g.Part == PartIntent && !g.Missing:
		return fmt.Sprintf("%v: the operation's name lacks the intent's %s", g.Dimension, strings.Join(g.Words, ", "))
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

// draft is an operation whose gaps are being closed.
type draft struct {
	o      Operation
	intent float64 // fidelity
}

func (d *draft) scores() Scores { return d.o.scores(d.intent) }

// without returns the draft without a gap.
func (d draft) without(g Gap) draft {
	switch g.Part {
	case PartIntent, PartEffects:
		d.intent = 1
	case PartExecutionID:
		d.o.HasExecutionID = true
	case PartTimestamp:
		d.o.HasTimestamp = true
	case PartTrace:
		d.o.HasTrace = true
	case PartMetadata:
		d.o.HasMetadata = true
	case PartName:
		d.o.Name = "named"
	case PartType:
		d.o.Type = "typed"
	case PartInput:
		d.o.HasInput = true
	case PartDescription:
		d.o.HasDescription = true
	case PartSNR:
		d.o.HasSNR = true
		d.o.SNR = 1
	case PartPII:
		d.o.HasMetadata = true
		d.o.PIIDetected = false
	case PartToxicity:
		d.o.HasMetadata = true
		d.o.ToxicityDetected = false
	case PartEthicsViolated:
		d.o.HasMetadata = true
		d.o.EthicsViolation = false
	}
	return d
}

// gaps returns everything that lowers the scores, in the order of the parts.
func (d *draft) gaps() []Gap {
	o := &d.o
	var gaps []Gap
	add := func(holds bool, dimension Dimension, part Part, missing bool) {
		if holds {
			gaps = append(gaps, Gap{Dimension: dimension, Part: part, Missing: missing})
		}
	}

	switch {
	case d.intent == 1:
	case o.ByEffects:
		gaps = append(gaps, Gap{Dimension: Fidelity, Part: PartEffects, Words: o.Undeclared})
	default:
		g := Gap{Dimension: Fidelity, Part: PartIntent, Words: lacking(o)}
		g.Missing = len(g.Words) == 0
		gaps = append(gaps, g)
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

// lacking returns the words of the intent that the name lacks.
func lacking(o *Operation) []string {
	has := splitWords(o.Name)
	return slices.DeleteFunc(splitWords(o.Intent), func(word string) bool { return slices.Contains(has, word) })
}

// gaps returns the gaps of a refused operation. The first one raises the composite most, the next one most after that,
// and so on.
func (p *Policy) gaps(o *Operation) []Gap {
	now := draft{o: *o, intent: o.fidelity()}
	open := now.gaps()
	list := make([]Gap, 0, len(open))
	passed := false
	for len(open) > 0 {
		best := 0
		bestComposite := -1.0
		for i, g := range open {
			then := now.without(g)
			if c := p.Composite(then.scores()); c > bestComposite {
				best = i
				bestComposite = c
			}
		}

		g := open[best]
		open = slices.Delete(open, best, best+1)
		then := now.without(g)
		g.Gain = then.scores().Of(g.Dimension) - now.scores().Of(g.Dimension)
		g.Composite = bestComposite
		g.Required = !passed
		passed = passed || p.Passes(bestComposite)
		now = then

		// A description is also metadata, so afterward "metadata" gains nothing.
		if g.Gain > 0 {
			list = append(list, g)
		}
	}

	return p.withLeast(o, list)
}

// withLeast sets Gap.Least.
func (p *Policy) withLeast(o *Operation, list []Gap) []Gap {
	at := slices.IndexFunc(list, func(g Gap) bool { return g.Part == PartSNR })
	if at < 0 {
		return list
	}

	rest := draft{o: *o, intent: o.fidelity()}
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
	least, ok := p.leastSNR(draft{o: Operation{
		Name: "named", Type: "typed", HasExecutionID: true, HasTimestamp: true, HasTrace: true,
		HasMetadata: true, HasInput: true, HasDescription: true,
	}, intent: 1})
	if !ok {
		return 1 // only for the zero Policy, which refuses everything
	}
	return least
}

// leastSNR returns the lowest SNR score with which a draft passes, or false if there is none.
func (p *Policy) leastSNR(d draft) (least float64, ok bool) {
	const steps = 10000
	first := sort.Search(steps+1, func(step int) bool {
		d.o.HasSNR = true
		d.o.SNR = float64(step) / steps
		return p.Passes(p.Composite(d.scores()))
	})
	if first > steps {
		return 0, false
	}
	return float64(first) / steps, true
}
