package effect

// Call is what the rules know about a call. Whatever is missing counts against it.
type Call struct {
	Who     *Who // nil if the agent's record is not known; then every who and unless_who selects it
	Tool    string
	Effects []Effect

	// Clears reports whether the condition of a rule that selects the call is false. With nil, none is.
	Clears func(*Rule) bool
	// Fits reports whether the call stays within the limit of a rule that selects it and is not cleared. With nil, it
	// exceeds every limit.
	Fits func(*Rule) bool
}

// Decision is the decision about a call. Its numbers are indexes of rules, in their order, except for Effect.
type Decision struct {
	Verdict Verdict
	Rule    int // that decided; -1 if none did
	Effect  int // index of the effect that Rule matched; -1 if it names none

	// Forbidden says that a rule denies the call outright, and not because a limit is exceeded.
	Forbidden bool

	Asking  []int // all that ask, also about a guess that they would deny; an approval must satisfy each of them
	Trials  []int // on trial, which would have denied or asked
	Counted []int // toward whose limits the call counts if it runs, whether it fits or not
}

// Decide returns the strictest decision of the rules that apply to a call. If several are equally strict, the first
// rule counts. If none applies, the call is allowed. It calls Clears and Fits at most once for each rule.
//
// Only evidence denies: a rule that would deny a call because of a [Guessed] effect asks instead.
func Decide(rules []Rule, call Call) Decision {
	labels := call.labels()
	decision := Decision{Verdict: Allow, Rule: -1, Effect: -1}
	for i := range rules {
		rule := &rules[i]
		effect, selected := rule.Match.selectsCall(&call, labels)
		if !selected || call.clears(rule) {
			continue
		}

		if rule.Above.IsSet() {
			decision.Counted = append(decision.Counted, i)
			if call.Fits != nil && call.Fits(rule) {
				continue
			}
		}
		verdict := rule.Decision
		if effect >= 0 && call.Effects[effect].IsGuess() && !rule.Above.IsSet() {
			verdict = Ask
		}
		decision.add(rule, verdict, i, effect)
	}
	return decision
}

// AnySelects reports whether one of the matches selects a call.
func AnySelects(matches []Match, call Call) bool {
	labels := call.labels()
	for i := range matches {
		if _, selected := matches[i].selectsCall(&call, labels); selected {
			return true
		}
	}
	return false
}

// GovernOutsideTargets reports whether a rule selects calls by their origin. Such rules then decide about a measured
// SNR, so that their exemptions and trials hold. Without one, FATE requires approval for every noisy call.
func GovernOutsideTargets(rules []Rule) bool {
	for i := range rules {
		// Other layers can only tighten, so their rules exempt nothing.
		if layer, _ := SplitName(rules[i].Name); layer == FederationLayer && rules[i].Match.Origin != "" {
			return true
		}
	}
	return false
}

// labels returns the sorted labels of each effect.
func (c *Call) labels() [][]string {
	labels := make([][]string, 0, Max)
	for i := range c.Effects {
		labels = append(labels, c.Effects[i].Labels.Names())
	}
	return labels
}

func (c *Call) clears(rule *Rule) bool {
	return rule.When.Text != "" && c.Clears != nil && c.Clears(rule)
}

// add notes a rule that applies.
func (d *Decision) add(rule *Rule, verdict Verdict, index, effect int) {
	if rule.Trial {
		d.Trials = append(d.Trials, index)
		return
	}

	if verdict == Ask {
		d.Asking = append(d.Asking, index)
	} else if !rule.Above.IsSet() {
		d.Forbidden = true
	}
	if verdict.Stricter(d.Verdict) {
		d.Verdict = verdict
		d.Rule = index
		d.Effect = effect
	}
}
