package wire

import (
	"cmp"
	"slices"
)

// Finding is the result of one check of a node, a region or a workstation. Programs branch on Code and Severity. The
// other fields are for people, and their wording may change in any release.
type Finding struct {
	Code     string   `json:"code,omitempty"`   // names the cause, such as `disk-full`; missing if the check has passed
	Severity Severity `json:"severity"`         // ok, hint, notice, unknown, warning or fault
	Subject  string   `json:"subject"`          // what was checked, such as `region` or `disk`
	Text     string   `json:"text"`             // what was found
	Detail   string   `json:"detail,omitempty"` // its consequences
	Advice   string   `json:"advice,omitempty"` // what to do
	// the status cannot tell a node that is down from a broken network, so the advice is a guess
	Inconclusive bool `json:"inconclusive,omitempty"`
}

// Severity says how soon a [Finding] needs attention.
type Severity string

// The severities, in ascending order.
const (
	SeverityOK      Severity = "ok"
	SeverityHint    Severity = "hint"    // it works, and could be safer
	SeverityNotice  Severity = "notice"  // it has no effect yet, but needs attention this week
	SeverityUnknown Severity = "unknown" // the check has no result, so it may or may not work
	SeverityWarning Severity = "warning" // it works, but needs attention today
	SeverityFault   Severity = "fault"   // it does not work, or is about to stop
)

// Compare returns -1, 0 or +1 if s is less severe than other, as severe, or more severe.
func (s Severity) Compare(other Severity) int {
	ascending := []Severity{SeverityOK, SeverityHint, SeverityNotice, SeverityUnknown, SeverityWarning, SeverityFault}
	return cmp.Compare(slices.Index(ascending, s), slices.Index(ascending, other))
}
