package effect

import "slices"

// Verdict is the answer to a call.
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

// Match selects effects by their fields. An effect matches a list if it has one of the values. An empty list matches
// every value. If Whole or Lost is set, the effect must have that field set, too.
type Match struct {
	Does        []Verb
	What        []Thing
	Where       []Place
	Label       []string
	Whole, Lost bool
	UnlessLabel []string `json:",omitempty"` // an effect that has labels, and only these, does not match
}

// matches reports whether m selects the effect, whose labels are given as a sorted list.
func (m *Match) matches(e *Effect, labels []string) bool {
	if (m.Whole && !e.Whole) || (m.Lost && !e.Lost) {
		return false
	}
	if !selects(m.Does, e.Does) || !selects(m.What, e.What) || !selects(m.Where, e.Where) {
		return false
	}
	if m.exempts(labels) {
		return false
	}

	return len(m.Label) == 0 || slices.ContainsFunc(m.Label, func(wanted string) bool {
		_, found := slices.BinarySearch(labels, wanted)
		return found
	})
}

// exempts reports whether UnlessLabel has all labels of an effect. One is not enough, because it would hide the
// others: a small payment in production is still a payment in production.
func (m *Match) exempts(labels []string) bool {
	for _, label := range labels {
		if !slices.Contains(m.UnlessLabel, label) {
			return false
		}
	}
	return len(labels) > 0
}

func selects[T ~string](list []T, value T) bool {
	return len(list) == 0 || slices.Contains(list, value)
}

// Validate returns an error for the first value that no effect can have.
func (m *Match) Validate() error {
	if err := validateField("does", verbs[:], m.Does...); err != nil {
		return err
	}
	if err := validateField("what", things[:], m.What...); err != nil {
		return err
	}
	if err := validateField("where", places[:], m.Where...); err != nil {
		return err
	}

	for _, l := range slices.Concat(m.Label, m.UnlessLabel) {
		if err := validateLabel(l); err != nil {
			return err
		}
	}

	return nil
}

// Rule decides about calls that have an effect that it matches.
type Rule struct {
	Name     string
	Decision Verdict // [Ask] or [Deny]
	Match    Match
	Message  string // tells the person and the agent what is wrong, and what would pass
}

// Decision is the decision about a call.
type Decision struct {
	Verdict Verdict
	Rule    int // index of the rule that decided; -1 if none matched
	Effect  int // index of the effect that it matched; -1 if none matched
}

// Decide returns the strictest decision of the rules that match an effect. If several are equally strict, the first
// rule counts. If no rule matches, the call is allowed.
func Decide(rules []Rule, effects []Effect) Decision {
	labels := make([][]string, 0, Max)
	for i := range effects {
		labels = append(labels, effects[i].Labels.Names())
	}

	decision := Decision{Verdict: Allow, Rule: -1, Effect: -1}
	for i := range rules {
		if !rules[i].Decision.Stricter(decision.Verdict) {
			continue
		}
		for at := range effects {
			if rules[i].Match.matches(&effects[at], labels[at]) {
				decision = Decision{Verdict: rules[i].Decision, Rule: i, Effect: at}
				break
			}
		}
	}
	return decision
}
