package effect

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
)

// Verdict is the decision of the rules about a call.
type Verdict string

// The decisions, from the mildest to the strictest.
const (
	Allow Verdict = "allow"
	Ask   Verdict = "ask" // a person decides
	Deny  Verdict = "deny"
)

// Stricter reports whether d is stricter than other.
func (d Verdict) Stricter(other Verdict) bool { return d.rank() > other.rank() }

func (d Verdict) rank() int {
	switch d {
	case Deny:
		return 2
	case Ask:
		return 1
	default:
		return 0
	}
}

// Rule denies the calls that it selects, or lets a person decide about them. No rule allows, so adding a rule never
// weakens another.
type Rule struct {
	// Name is unique among all layers. Outside the federation's layer it begins with the layer: "region/refunds".
	Name     string
	Decision Verdict // [Ask] or [Deny]
	Match    Match
	Message  string // tells the person and the agent what is wrong, and what would pass

	When  Condition `json:",omitzero"`  // the rule does not apply if this is false
	Above Limit     `json:",omitzero"`  // the rule does not apply within this limit
	Trial bool      `json:",omitempty"` // the rule is recorded, and not enforced

	// By says whose signature can approve a call: [ByOwner], or "team:NAME". With "", a click is enough too.
	By           string `json:",omitempty"`
	WithinMillis int64  `json:",omitempty"` // how long a call waits for a person; see [Rule.WaitMillis]
}

// ByOwner is the value of [Rule.By] for an approver of the agent's owner.
const ByOwner = "owner"

// ApproverTeam returns the team whose signature the rule demands, or "".
func (r *Rule) ApproverTeam() string {
	if team, isTeam := strings.CutPrefix(r.By, TeamPrefix); isTeam {
		return team
	}
	return ""
}

// NeedsApprovalEachTime reports whether a rule allows no standing approval. For a rule about outside targets, that
// would approve whatever a stranger names later. Only operators exempt an agent from such a rule.
func (r *Rule) NeedsApprovalEachTime() bool { return r.Match.Origin != "" }

// WaitMillis returns how long a call waits for a person. The default is a day.
func (r *Rule) WaitMillis() int64 { return cmp.Or(r.WithinMillis, Day.Millis()) }

// Layer says who has made a rule.
type Layer string

// The layers. A region applies the first two, and an agent's machine all four.
const (
	FederationLayer Layer = "federation"
	RegionLayer     Layer = "region"
	PersonLayer     Layer = "person"
	ProjectLayer    Layer = "project"
)

// Qualify returns the [Rule.Name] for a name in the layer's document.
func (l Layer) Qualify(name string) string {
	if l == FederationLayer {
		return name
	}
	return string(l) + "/" + name
}

// SplitName returns the layer of a [Rule.Name], and the name in that layer's document.
func SplitName(qualified string) (Layer, string) {
	if layer, name, found := strings.Cut(qualified, "/"); found {
		return Layer(layer), name
	}
	return FederationLayer, qualified
}

// Condition is an expression in CEL. The agent's machine and the leader evaluate it. The state machine does not,
// because replicas could get different results. The zero value means that there is none.
type Condition struct {
	Text string
	// ID stands for the condition in a proof. It changes with the text, so that an old result clears no new condition.
	ID string
}

// NewCondition returns the condition of the rule with a name. Its ID is that name, "#", and the first 8 hexadecimal
// digits of the text's SHA-256.
func NewCondition(rule, text string) Condition {
	sum := sha256.Sum256([]byte(text))
	return Condition{Text: text, ID: rule + "#" + hex.EncodeToString(sum[:4])}
}

// Amounts are whole numbers of millionths, so that all replicas compute the same sums.
const (
	AmountUnit = 1_000_000                  // an amount of 1, and what a call counts
	AmountMax  = 1_000_000_000 * AmountUnit // of one call, and of a limit
)

// FormatAmount writes millionths as a decimal number, such as "499.5".
func FormatAmount(millionths int64) string {
	return strconv.FormatFloat(float64(millionths)/AmountUnit, 'f', -1, 64)
}

// Limit bounds the number of an agent's calls in a period, or the sum of an argument. The zero value means no limit.
type Limit struct {
	Sum  string // name of the argument; "" counts calls
	Most int64  // in millionths, also for a count
	Per  Period
}

// IsSet reports whether there is a limit.
func (l *Limit) IsSet() bool { return l.Per != "" }

// Period is a fixed interval of log time, in UTC.
type Period string

// The periods of a limit.
const (
	Minute Period = "minute"
	Hour   Period = "hour"
	Day    Period = "day"
)

// Millis returns the length of the period, or 0 if it is not valid.
func (p Period) Millis() int64 {
	switch p {
	case Minute:
		return 60_000
	case Hour:
		return 3_600_000
	case Day:
		return 86_400_000
	}
	return 0
}
