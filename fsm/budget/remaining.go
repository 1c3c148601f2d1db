package budget

import (
	"errors"
	"fmt"
)

// ErrUse is returned for a negative use.
var ErrUse = errors.New("budget: bad use")

// Exceeded says which part of a budget is not enough.
type Exceeded struct {
	Part        string // the JSON name of a field of [Use]
	Asked, Left int64
}

func (e *Exceeded) Error() string {
	return fmt.Sprintf("budget exceeded: %s %d, %d left", e.Part, e.Asked, e.Left)
}

// Use is what a step has used.
type Use struct {
	TimeMillis int64 `json:"time_ms"`
	Tokens     int64 `json:"tokens"`
	Iterations int64 `json:"iterations"`
	// Depth and Tracks are the highest values during the step. They are not spent.
	Depth  int64 `json:"depth"`
	Tracks int64 `json:"tracks"`
}

// Remaining is what is left of an allocation.
type Remaining struct {
	TimeMillis int64 `json:"time_ms"`
	Tokens     int64 `json:"tokens"`
	Iterations int64 `json:"iterations"`
	Depth      int64 `json:"depth"`  // no use lowers it
	Tracks     int64 `json:"tracks"` // no use lowers it
}

// Charge subtracts a use. If a part is not enough, it charges nothing and returns an [*Exceeded] for the first such
// part. The other error is [ErrUse].
func (r Remaining) Charge(u Use) (Remaining, error) {
	for _, part := range [...]struct {
		name        string
		asked, left int64
	}{
		{"time_ms", u.TimeMillis, r.TimeMillis},
		{"tokens", u.Tokens, r.Tokens},
		{"iterations", u.Iterations, r.Iterations},
		{"depth", u.Depth, r.Depth},
		{"tracks", u.Tracks, r.Tracks},
	} {
		if part.asked < 0 {
			return r, fmt.Errorf("%w: %s is %d, want 0 or more", ErrUse, part.name, part.asked)
		}
		if part.asked > part.left {
			return r, &Exceeded{Part: part.name, Asked: part.asked, Left: part.left}
		}
	}

	r.TimeMillis -= u.TimeMillis
	r.Tokens -= u.Tokens
	r.Iterations -= u.Iterations
	return r, nil
}

// Least returns the smaller value of each part. It is the budget after merging two lines of work.
func (r Remaining) Least(other Remaining) Remaining {
	return Remaining{
		TimeMillis: min(r.TimeMillis, other.TimeMillis),
		Tokens:     min(r.Tokens, other.Tokens),
		Iterations: min(r.Iterations, other.Iterations),
		Depth:      min(r.Depth, other.Depth),
		Tracks:     min(r.Tracks, other.Tracks),
	}
}
