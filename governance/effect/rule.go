package effect

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"time"
)

// Verdict is the outcome of evaluating rules against a call.
type Verdict string

// Verdicts, from least to most strict.
const (
	Allow Verdict = "allow"
	Ask   Verdict = "ask" // the call requires approval
	Deny  Verdict = "deny"
)

// Stricter reports whether d is stricter than other.
func (d Verdict) Stricter(other Verdict) bool { return d.strictness() > other.strictness() }

func (d Verdict) strictness() int {
	switch d {
	case Deny:
		return 2
	case Ask:
		return 1
	default:
		return 0
	}
}

// Rule denies or requires approval for the calls that it selects. There are no allow rules, so adding a rule never
// weakens another.
type Rule struct {
	// Name is unique across all layers. Outside the federation layer, it is prefixed with the layer name, as in
	// "region/refunds".
	Name     string
	Decision Verdict // [Ask] or [Deny]
	Match    Match
	Message  string // tells the user and the agent what is wrong and what would be allowed

	When  Condition `json:",omitzero"`  // the rule does not apply if this is false
	Above Limit     `json:",omitzero"`  // the rule does not apply within this limit
	Audit bool      `json:",omitempty"` // audit mode: matches are recorded but not enforced

	// By specifies whose signature can approve a call: [ByOwner] or "team:NAME". If By is empty, a prompt approval
	// is also sufficient.
	By           string `json:",omitempty"`
	WithinMillis int64  `json:",omitempty"` // approval timeout; see [Rule.WaitMillis]
	Approvers    int64  `json:",omitempty"` // how many people of the team must sign; 0 means one

	// Version2 is true for a rule from a file with "version: 2". Its approver signs in addition to those of other
	// rules, its tools' names also select MCP tools, and a program gets no other share of its limit by another name.
	Version2 bool `json:",omitempty"`
}

// ApproversMax is the number of signatures that one call can require. More would not fit in its entry.
const ApproversMax = 8

// ByOwner is the value of [Rule.By] for an approver of the agent's owner.
const ByOwner = "owner"

// ApproverTeam returns the team whose signature the rule requires, or "" if there is none.
func (r *Rule) ApproverTeam() string {
	if team, isTeam := strings.CutPrefix(r.By, TeamPrefix); isTeam {
		return team
	}
	return ""
}

// NeedsApprovalEachTime reports whether the rule disallows a standing approval, which covers all future calls that
// match it. That is so for a rule on targets from untrusted input (Origin), because the approval would cover any target
// that a third party supplies later. Only operators can exempt an agent from these rules.
func (r *Rule) NeedsApprovalEachTime() bool { return r.Match.TargetOrigin != "" }

// WaitMillis returns the approval timeout in milliseconds. The default is one day.
func (r *Rule) WaitMillis() int64 { return cmp.Or(r.WithinMillis, Day.Millis()) }

// Layer identifies the level at which a rule is defined.
type Layer string

// Policy layers. A region applies the first two, and an agent's machine applies all four.
const (
	FederationLayer Layer = "federation"
	RegionLayer     Layer = "region"
	PersonLayer     Layer = "person"
	ProjectLayer    Layer = "project"
)

// Qualify returns the [Rule.Name] of a rule that is defined in layer l, such as "region/refunds". The federation's
// rules have no prefix.
func (l Layer) Qualify(name string) string {
	if l == FederationLayer {
		return name
	}
	return string(l) + "/" + name
}

// SplitName splits a [Rule.Name] such as "region/refunds" into the layer that defines the rule and its own name. A name
// without a prefix belongs to the federation's layer.
func SplitName(qualified string) (Layer, string) {
	if layer, name, found := strings.Cut(qualified, "/"); found {
		return Layer(layer), name
	}
	return FederationLayer, qualified
}

// Condition is a Common Expression Language (CEL) expression. It is evaluated by the agent's machine and the leader,
// but not by the state machine, because replicas could get different results. The zero value means no condition.
type Condition struct {
	Text string
	// ID identifies the condition in a proof. It changes with the text, so a stale result cannot clear a modified
	// condition.
	ID string
}

// NewCondition returns a condition for the named rule. Its ID consists of the rule name, "#", and the first 8
// hexadecimal digits of the SHA-256 digest of text.
func NewCondition(rule, text string) Condition {
	sum := sha256.Sum256([]byte(text))
	return Condition{Text: text, ID: rule + "#" + hex.EncodeToString(sum[:4])}
}

// RulesOfConditions returns the comma-separated names of the rules that the given [Condition.ID] values belong to.
func RulesOfConditions(ids []string) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i], _, _ = strings.Cut(id, "#")
	}
	return strings.Join(names, ", ")
}

// DescribeClaim returns a warning that only the sender, not the region, evaluated the conditions with the given IDs as
// false. It returns "" if ids is empty. A false condition exempts a call from its rule.
func DescribeClaim(ids []string) string {
	if len(ids) == 0 {
		return ""
	}
	return "only the agent claims that the conditions of these rules are false: " + RulesOfConditions(ids)
}

// Amounts are integers in millionths, so that all replicas compute identical sums.
const (
	AmountUnit = 1_000_000                  // an amount of 1; each call counts as one unit
	AmountMax  = 1_000_000_000 * AmountUnit // maximum for a single call or a limit
)

// FormatAmount formats an amount in millionths as a decimal number, such as "499.5".
func FormatAmount(millionths int64) string {
	return strconv.FormatFloat(float64(millionths)/AmountUnit, 'f', -1, 64)
}

// Limit caps the number of calls that an agent makes in a period, or the sum of an argument across those calls. The
// zero value means no limit.
type Limit struct {
	Sum  string // name of the argument; "" counts calls
	Most int64  // maximum in millionths, even when counting calls
	Per  Period

	// Each has the names of the arguments whose values get a counter each, sorted and separated by commas.
	Each   string `json:",omitempty"`
	Across Scope  `json:",omitempty"`
}

// EachMax is the number of arguments that [Limit.Each] can name.
const EachMax = 4

// Scope says which agents share the counters of a limit.
type Scope string

// The scopes of a limit. The default is [AcrossAll] for a limit with [Limit.Each], and otherwise [AcrossAgent].
const (
	AcrossAgent Scope = "agent"
	AcrossOwner Scope = "owner"
	AcrossAll   Scope = "all" // all agents of the region that the rule selects
)

// Scope returns l.Across, or its default.
func (l *Limit) Scope() Scope {
	if l.Each != "" {
		return cmp.Or(l.Across, AcrossAll)
	}
	return cmp.Or(l.Across, AcrossAgent)
}

// SharedAcross returns the agents with which one shares the counter of the rule's limit. choosesName is true for an
// agent that could get another name without an operator.
func (r *Rule) SharedAcross(isSelfRegistered, choosesName bool) Scope {
	switch scope := r.Above.Scope(); {
	case scope == AcrossAll && !isSelfRegistered: // a stranger must not use up the others' limit
		return AcrossAll
	case scope != AcrossAgent, r.Version2 && choosesName:
		return AcrossOwner
	}
	return AcrossAgent
}

// EachNames returns the names in l.Each.
func (l *Limit) EachNames() []string {
	return strings.FieldsFunc(l.Each, func(r rune) bool { return r == ',' })
}

// IsSet reports whether there is a limit.
func (l *Limit) IsSet() bool { return l.Per != "" }

// Period is a calendar interval of log time, in UTC.
type Period string

// The periods of a limit.
const (
	Minute Period = "minute"
	Hour   Period = "hour"
	Day    Period = "day"
	Month  Period = "month"
)

// IsValid reports whether p is one of the periods of a limit.
func (p Period) IsValid() bool { return p == Month || p.Millis() > 0 }

// Bounds returns the start of the period that contains a time, and the start of the next one. All three are Unix
// milliseconds. p must be valid.
func (p Period) Bounds(millis int64) (start, end int64) {
	if p != Month {
		start = millis - millis%p.Millis()
		return start, start + p.Millis()
	}

	days := int(millis / Day.Millis())
	year, month, _ := time.Date(1970, time.January, 1+days, 0, 0, 0, 0, time.UTC).Date()
	first := time.Date(year, month, 1, 0, 0, 0, 0, time.UTC)
	return first.UnixMilli(), first.AddDate(0, 1, 0).UnixMilli()
}

// Millis returns the length of a minute, an hour or a day in milliseconds, and otherwise 0. Months differ in length,
// so use [Period.Bounds] for the period of a limit.
func (p Period) Millis() int64 {
	switch p {
	case Minute:
		return 60_000
	case Hour:
		return 3_600_000
	case Day:
		return 86_400_000
	default:
		return 0
	}
}
