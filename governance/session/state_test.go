package session

import (
	"slices"
	"testing"
)

func TestPathTo(t *testing.T) {
	for _, c := range []struct {
		from, to State
		previous Result
		via      []State
		ok       bool
	}{
		{Init, Computing, NotReported, []State{Active}, true},
		{Computing, Computing, ResultDone, []State{Validated, Committed, Active}, true},
		{Computing, Computing, ResultFailed, []State{Failed, Recovered, Active}, true},
		{Computing, Terminated, NotReported, []State{Failed}, true},
		{Computing, Validated, NotReported, nil, true},
		{Computing, Committed, NotReported, nil, false}, // nobody reported a success
		{Computing, Failed, ResultDone, nil, false},
		{Active, Validated, NotReported, nil, false}, // it would pass through computing
		{Active, Computing, ResultDone, nil, false},  // no call is running
		{Terminated, Active, NotReported, nil, false},
	} {
		if via, ok := c.from.PathTo(c.to, c.previous); !slices.Equal(via, c.via) || ok != c.ok {
			t.Errorf("got %v, %t; want %+v", via, ok, c)
		}
	}
}

// searchPath is a reference for [State.PathTo]: a breadth-first search over the table of successors.
func searchPath(from, to State, previous Result) (via []State, ok bool) {
	for queue := [][]State{{from}}; len(queue) > 0 && len(queue[0]) <= len(successors); queue = queue[1:] {
		for _, next := range queue[0][len(queue[0])-1].Successors() {
			path := append(slices.Clone(queue[0]), next)
			if next == to && isTruthful(path, previous) {
				return path[1 : len(path)-1], true
			}
			queue = append(queue, path)
		}
	}
	return nil, false
}

// isTruthful reports whether a path asserts nothing beyond what its sender reported.
func isTruthful(path []State, previous Result) bool {
	via := path[1 : len(path)-1]
	asserts := func(s State) bool { return s == Computing || s == Validated || s == Failed || s == Suspended }
	switch {
	case path[0] != Computing:
		return previous == NotReported && !slices.ContainsFunc(via, asserts)
	case len(via) == 0 && previous == NotReported:
		return true // the step is itself the result
	case (path[1] == Validated) != (previous == ResultDone):
		return false
	default:
		return len(via) == 0 || (path[len(path)-1] != Failed && !slices.ContainsFunc(via[1:], asserts))
	}
}

func TestPathTo_MatchesExhaustiveSearch(t *testing.T) {
	for from := Init; from <= Terminated; from++ {
		for to := Init; to <= Terminated; to++ {
			for _, previous := range []Result{NotReported, ResultDone, ResultFailed} {
				want, exists := searchPath(from, to, previous)
				if via, ok := from.PathTo(to, previous); ok != exists || !slices.Equal(via, want) {
					t.Errorf("from %v to %v after %q: %v, %t; want %v, %t", from, to, previous, via, ok, want, exists)
				}
			}
		}
	}
}

func TestTargets_IncludeComputingAndTerminated(t *testing.T) {
	for from := range Terminated {
		if targets := from.Targets(); !slices.Contains(targets, Computing) || !slices.Contains(targets, Terminated) {
			t.Errorf("%v leads to %v, want computing and terminated among them", from, targets)
		}
	}
}
