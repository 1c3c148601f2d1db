package describe

import (
	"fmt"
	"math"
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Part is a piece of a [Finding]: a value that the agent claims, one that the region measured, or other words.
type Part struct {
	Text              string
	Claimed, Measured bool
}

// Finding says what a gate found in a proof.
type Finding []Part

func (f Finding) String() string {
	var b strings.Builder
	for _, p := range f {
		b.WriteString(p.Text)
	}
	return b.String()
}

func claimed(value any) Part  { return Part{Text: fmt.Sprint(value), Claimed: true} }
func measured(value any) Part { return Part{Text: fmt.Sprint(value), Measured: true} }

// finding puts the values in place of the underscores in a text.
func finding(text string, values ...Part) (f Finding) {
	for _, v := range values {
		before, after, _ := strings.Cut(text, "_")
		f = append(f, Part{Text: before}, v)
		text = after
	}
	return append(f, Part{Text: text})
}

// Found says what a gate found in the proof of an entry, if no earlier gate denied it. It returns nil if the gate did
// not judge the proof.
func Found(entry *wire.Entry, gate wire.Gate) Finding {
	receipt := entry.Receipt
	scored := receipt.Fate != nil // only transitions have scores
	beginsCall := scored && entry.To == "computing"

	switch {
	case gate == wire.GateProof:
		return finding("valid Ed25519 signature, on time, no replay")
	case gate == wire.GateClaims:
		return finding("claimed Ihsan _, claimed SNR _",
			claimed(Score(entry.Claims.Ihsan)), claimed(Score(entry.Claims.SNR)))
	case gate == wire.GateRules && (beginsCall || entry.Action == action.MemoryStore):
		return allowed(entry)
	case gate == wire.GateNTU && receipt.NTU != nil:
		short := func(v float64) Part { return measured(fmt.Sprintf("%.2f", v)) }
		return finding("belief _, entropy _, potential _", short(receipt.NTU.Belief), short(receipt.NTU.Entropy),
			short(receipt.NTU.Potential))
	case gate == wire.GateFATE && scored:
		return fateScores(receipt)
	case gate == wire.GateStep && receipt.State != "":
		return finding("the session is in state _", measured(receipt.State))
	case gate == wire.GateStep, gate == wire.GateMarket, gate == wire.GateGini, gate == wire.GateAction:
		return finding("allowed")
	case gate == wire.GateBudget && receipt.Budget != nil:
		left := receipt.Budget.Left
		seconds := fmt.Sprintf("%.1f", float64(left.TimeMillis)/1000)
		return finding("tier _: _ tokens and _ s left",
			measured(receipt.Budget.Tier), measured(left.Tokens), measured(seconds))
	case gate == wire.GateBudget && scored:
		return finding("not exceeded")
	case gate == wire.GateLicense && scored && entry.Claims.Units > 0:
		return finding("the owner holds _", claimed(fmt.Sprint(entry.Claims.Units, " ", entry.Claims.Resource)))
	case gate == wire.GateLicense && scored:
		return finding("none needed")
	}

	return nil
}

// fateScores shows the scores of a receipt that has them.
func fateScores(receipt *wire.Receipt) Finding {
	text := "F _ × A _ × T _ × E _ = _"
	if !IsProduct(receipt.Fate) {
		text = "F _, A _, T _, E _: geometric mean _"
	}

	s := receipt.Fate.Scores
	ethics := claimed(Score(s.Ethics))
	remark := "at least " + Score(receipt.Fate.Threshold)
	if wire.GateOf(receipt) == wire.GateRules {
		ethics = measured(Score(s.Ethics))
		remark = "E is the measured SNR; the rule decides"
	}

	return finding(text+" ("+remark+")",
		measured(Score(s.Fidelity)), measured(Score(s.Accountability)), measured(Score(s.Transparency)), ethics,
		measured(Score(receipt.Fate.Composite)))
}

// allowed says what the rules allowed a step to do.
func allowed(e *wire.Entry) Finding {
	const asClaimed = ", as the agent claims" // the region cannot see what a step really does

	switch ruling := e.Receipt.Ruling; {
	case ruling != nil && ruling.Rule != "" && ruling.Effect == effect.Effect{}:
		return finding("a person approved it, as rule _ requires", Part{Text: ruling.Rule})
	case ruling != nil && ruling.Rule != "":
		return finding("may _"+asClaimed+": a person approved it, as rule _ requires",
			claimed(ruling.Effect), Part{Text: ruling.Rule})
	case e.Sent == nil, e.Action == action.MemoryStore:
		return finding("no rule is against it")
	case len(e.Sent.Effects) == 0:
		return finding("_"+asClaimed, claimed("no effects"))
	}
	var effects []Part
	for _, one := range e.Sent.Effects {
		effects = append(effects, claimed(one))
	}
	return finding("may _"+strings.Repeat("; may _", len(effects)-1)+asClaimed, effects...)
}

const scoreTolerance = 1e-9 // as in FATE's comparison

// IsProduct reports whether the composite is the product of the four scores. Otherwise it is their geometric mean.
func IsProduct(v *fate.ScoreDecision) bool {
	s := v.Scores
	return math.Abs(s.Fidelity*s.Accountability*s.Transparency*s.Ethics-v.Composite) <= scoreTolerance
}

// Score formats a score with two to four decimals. It rounds down, so that a score never seems to reach a limit that it
// missed.
func Score(v float64) string {
	text := fmt.Sprintf("%.4f", math.Floor((v+scoreTolerance)*1e4)/1e4)
	return strings.TrimSuffix(strings.TrimSuffix(text, "0"), "0")
}

// Advice returns the message of a denial for a place that shows FATE's scores already.
func Advice(r *wire.Receipt) string {
	if _, rest, found := strings.Cut(r.Message, ". "); found && wire.GateOf(r) == wire.GateFATE {
		return rest
	}
	return r.Message
}

// Reason shortens the message of a denial for a row of a table.
func Reason(gate wire.Gate, message string) string {
	if _, advice, found := strings.Cut(message, "To make it pass: "); found {
		message = "to pass, " + advice
	}
	first, _, _ := strings.Cut(message, ". ")
	return gate.Title() + ": " + strings.TrimSuffix(first, ".")
}

// Wasted says how many calls of a session brought it no further. It returns "" if there are no calls.
func Wasted(t *wire.Trace) string {
	if t.Total.Calls == 0 {
		return ""
	}

	calls := format.Count(t.Total.Calls, "call", "calls")
	return fmt.Sprintf("%d of %s failed, repeated or reverted.", t.Total.Wasted, calls)
}
