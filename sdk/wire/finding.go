package wire

import (
	"cmp"
	"slices"
)

// Finding is the result of one check of a node, region, or workstation. Programs should rely only on Code and Severity.
// The other fields are for display, and their wording may change in any release.
type Finding struct {
	Code     string   `json:"code,omitempty"`   // the cause, such as `disk-full`; omitted if the check passed
	Severity Severity `json:"severity"`         // ok, hint, notice, unknown, warning or fault
	Subject  string   `json:"subject"`          // what was checked, such as `region` or `disk`
	Text     string   `json:"text"`             // what was found
	Detail   string   `json:"detail,omitempty"` // impact
	Advice   string   `json:"advice,omitempty"` // recommended action
	// Inconclusive reports that the advice is a guess, because the status cannot distinguish a node that is down from a
	// network failure.
	Inconclusive bool `json:"inconclusive,omitempty"`
}

// Severity indicates how urgently a [Finding] needs attention.
type Severity string

// The severities, in ascending order.
const (
	SeverityOK      Severity = "ok"
	SeverityHint    Severity = "hint"    // working, but could be safer
	SeverityNotice  Severity = "notice"  // no impact yet, but needs attention this week
	SeverityUnknown Severity = "unknown" // the check was inconclusive
	SeverityWarning Severity = "warning" // working, but needs attention today
	SeverityFault   Severity = "fault"   // failing or about to fail
)

// Compare returns -1 if s is less severe than other, 0 if they are equally severe, and +1 if s is more severe.
func (s Severity) Compare(other Severity) int {
	ascending := []Severity{SeverityOK, SeverityHint, SeverityNotice, SeverityUnknown, SeverityWarning, SeverityFault}
	return cmp.Compare(slices.Index(ascending, s), slices.Index(ascending, other))
}
