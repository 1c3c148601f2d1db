package effect

import "slices"

// Changes reports whether the effect writes, deletes or sends something.
func (e Effect) Changes() bool { return e.Does == Write || e.Does == Delete || e.Does == Send }

// IsUnknown reports whether the effect stands for a tool, a program or code that an analysis could not follow.
func (e Effect) IsUnknown() bool {
	return e.What == UnknownNoun || (e.What == Code && e.Where == UnknownPlace)
}

// MovesMoney reports whether one of the effects is a payment.
func MovesMoney(effects []Effect) bool {
	return slices.ContainsFunc(effects, func(e Effect) bool { return e.What == Money && e.Does != Read })
}

// OnlyReads reports whether effects show that a call is read-only. It returns false for an empty list.
func OnlyReads(effects []Effect) bool {
	return len(effects) > 0 && !slices.ContainsFunc(effects, func(e Effect) bool { return e.Does != Read })
}

// covers reports whether e makes other redundant: every rule that selects other also selects e, and is at least as
// strict about it.
func (e Effect) covers(other Effect) bool {
	// Whole means that the entire object is affected, Lost that it cannot be restored, and Origin that the target came
	// from untrusted input.
	sameKind := e.Does == other.Does && e.What == other.What && e.Where == other.Where
	isAsSevere := (e.Whole || !other.Whole) && (e.Lost || !other.Lost) &&
		(other.TargetOrigin == "" || e.TargetOrigin == other.TargetOrigin)
	// A guess, an effect inferred from a name alone, can only make a call require approval, so it never covers an
	// effect with evidence. Otherwise, a sender could sign as a guess what the leader has found, and escape a denial
	// (docs/design/reasons.md#a-guess-asks).
	isAsCertain := !e.IsGuess() || other.IsGuess()
	if other.IsGuess() {
		other.Labels = other.Labels.Without(Guessed) // no rule selects this label
	}
	return sameKind && isAsSevere && isAsCertain && e.Labels.Union(other.Labels) == e.Labels
}

// Evidence holds the information that a region has about a call's effects.
type Evidence struct {
	Signed   []Effect     // nil if the sender omitted them
	Declared *Declaration // the constitution's declaration for the tool; may be nil
	Found    []Effect     // found by the leader's analysis
	DryRun   bool         // the leader saw that the declared dry_run argument is true
	Complete bool         // the leader analyzed the whole input
	Rules    []Rule       // of the policy
}

// Added returns the effects of a tool call that the region adds to those that the sender signed: the ones that the
// leader found in the call's input, and the one that the constitution declares for the tool. It omits any that another
// effect makes redundant. The result is sorted, and has at most len(e.Found)+1 elements.
func (e *Evidence) Added() []Effect {
	var added []Effect
	add := func(next Effect) {
		coversNext := func(known Effect) bool { return known.covers(next) }
		if !slices.ContainsFunc(e.Signed, coversNext) && !slices.ContainsFunc(added, coversNext) {
			added = append(added, next)
		}
	}

	declared, isDeclared := e.Declared.Effect(e.DryRun)
	for _, found := range e.Found {
		// "Unknown tool" only says that the leader does not know the tool.
		if found != UnknownTool() || (!isDeclared && !e.acceptsSendersDescription()) {
			add(found)
		}
	}

	if isDeclared {
		add(declared)
	} else if e.Signed == nil && !e.Complete {
		// Nobody has fully described the call, so let the rules for unknown tools apply.
		add(UnknownTool())
	}

	slices.SortFunc(added, Compare)
	return added
}

// acceptsSendersDescription reports whether the signed effects describe a tool that the leader does not know. They do
// not if a rule is about unknown tools, which a sender could otherwise escape by signing any effect.
func (e *Evidence) acceptsSendersDescription() bool {
	for i := range e.Rules {
		if !e.Rules[i].Audit && slices.Contains(e.Rules[i].Match.What, UnknownNoun) {
			return false
		}
	}
	return len(e.Signed) > 0
}

// Union returns the sorted, deduplicated union of two sorted lists. The result may alias either argument.
func Union(signed, added []Effect) []Effect {
	switch {
	case len(added) == 0:
		return signed
	case len(signed) == 0:
		return added
	default:
		return Normalize(slices.Concat(signed, added))
	}
}
