package effect

import "slices"

// Changes reports whether the effect writes, deletes or sends something.
func (e Effect) Changes() bool { return e.Does == Write || e.Does == Delete || e.Does == Send }

// OnlyReads reports whether a call is known to be a read. An empty list is no evidence of that.
func OnlyReads(effects []Effect) bool {
	return len(effects) > 0 && !slices.ContainsFunc(effects, func(e Effect) bool { return e.Does != Read })
}

// covers reports whether every rule that selects other also selects e.
func (e Effect) covers(other Effect) bool {
	sameKind := e.Does == other.Does && e.What == other.What && e.Where == other.Where
	asSevere := (e.Whole || !other.Whole) && (e.Lost || !other.Lost) && (other.Origin == "" || e.Origin == other.Origin)
	// Otherwise a sender could sign an effect as a guess, and so hide the leader's evidence of it.
	asCertain := !e.IsGuess() || other.IsGuess()
	return sameKind && asSevere && asCertain && e.Labels.Union(other.Labels) == e.Labels
}

// Evidence is what a region knows about the effects of a call.
type Evidence struct {
	Signed   []Effect     // nil if the sender omitted them
	Declared *Declaration // of the tool, in the constitution; may be nil
	Found    []Effect     // by the leader's analysis
	DryRun   bool         // the leader saw that the declared dry_run argument is true
	Complete bool         // the leader analyzed the whole input
}

// Added returns the effects that the region adds to the signed ones, sorted. It leaves out those that could not change
// a decision. There is at most one more than in Found.
func (e *Evidence) Added() []Effect {
	var added []Effect
	add := func(next Effect) {
		coversNext := func(known Effect) bool { return known.covers(next) }
		if !slices.ContainsFunc(e.Signed, coversNext) && !slices.ContainsFunc(added, coversNext) {
			added = append(added, next)
		}
	}

	declared, isDeclared := e.Declared.Effect(e.DryRun)
	isDescribed := isDeclared || len(e.Signed) > 0
	for _, found := range e.Found {
		// That the leader does not know a tool is no finding if somebody else has described it.
		if found != UnknownTool() || !isDescribed {
			add(found)
		}
	}

	if isDeclared {
		add(declared)
	} else if e.Signed == nil && !e.Complete {
		add(UnknownTool())
	}

	slices.SortFunc(added, Compare)
	return added
}

// Union returns the effects of two sorted lists, sorted and distinct. The result may be one of the arguments.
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
