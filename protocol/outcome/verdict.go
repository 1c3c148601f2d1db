package outcome

import (
	"slices"

	"github.com/bizra/bizra/pci"
)

// Verdict is the state machine's decision about a call. An entry is a call if and only if it has a verdict.
//
// A verdict never says whether the call ran. Only the sender knows that, and reports it as the call's result.
type Verdict string

// Verdicts.
const (
	Allowed  Verdict = "allowed"  // every gate passed, with an approval if one was needed
	Held     Verdict = "held"     // the call needs an approval; see [RuleDecision.Request]
	Denied   Verdict = "denied"   // a gate denied the call
	Recorded Verdict = "recorded" // the sender reported the call, and the region did not evaluate it
)

// Verdicts lists all verdicts.
func Verdicts() []string {
	return []string{string(Allowed), string(Held), string(Denied), string(Recorded)}
}

// Valid reports whether v is one of the four verdicts.
func (v Verdict) Valid() bool { return slices.Contains(Verdicts(), string(v)) }

// Status returns the word for the outcome of any proof: the verdict of a call, and otherwise "accepted" or "denied".
func Status(code pci.Code, verdict Verdict) string {
	switch {
	case verdict != "":
		return string(verdict)
	case code == pci.Success:
		return "accepted"
	default:
		return string(Denied)
	}
}
