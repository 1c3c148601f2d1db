package budget

import (
	"errors"
	"fmt"
)

const (
	// KnowledgeGapDefault is the knowledge gap of a task that does not declare one.
	KnowledgeGapDefault = 0.3
	// RiseOne is the complexity above which the tier rises by one.
	RiseOne = 0.7
	// RiseTwo is the complexity above which the tier rises by two.
	RiseTwo = 0.9

	lengthFull   = 10000 // longer texts count the same
	attemptsFull = 9     // more attempts count the same
	depthFull    = 7
	tracksFull   = 3
)

// ErrRequest is returned for values out of range.
var ErrRequest = errors.New("budget: bad request")

// History sums up the SNR scores so far.
type History struct {
	Sum   float64 `json:"sum"`
	Count int64   `json:"count"`
}

// Request describes a task that needs a budget.
type Request struct {
	Task Task
	// Text is the result of [Measure] for the task's input, also if that is empty.
	Text Text
	// KnowledgeGap in [0, 1] is how much knowledge the agent says it lacks. Without HasKnowledgeGap,
	// [KnowledgeGapDefault] applies.
	KnowledgeGap    float64
	HasKnowledgeGap bool
	Attempts        int64 // number of earlier failures
	History         History
}

func (r Request) validate() error {
	switch {
	case r.Task > Consensus:
		return fmt.Errorf("%w: %v", ErrRequest, r.Task)
	case r.Text.Length < 0 || r.Text.Length > TextBytesMax:
		return fmt.Errorf("%w: Text.Length is %d, want 0 to %d", ErrRequest, r.Text.Length, TextBytesMax)
	case !(r.Text.Entropy >= 0 && r.Text.Entropy <= 1):
		return fmt.Errorf("%w: Text.Entropy is %v, want 0 to 1", ErrRequest, r.Text.Entropy)
	case r.HasKnowledgeGap && !(r.KnowledgeGap >= 0 && r.KnowledgeGap <= 1):
		return fmt.Errorf("%w: KnowledgeGap is %v, want 0 to 1", ErrRequest, r.KnowledgeGap)
	case r.Attempts < 0:
		return fmt.Errorf("%w: Attempts is %d, want 0 or more", ErrRequest, r.Attempts)
	case r.History.Count < 0 || !(r.History.Sum >= 0 && r.History.Sum <= float64(r.History.Count)):
		return fmt.Errorf("%w: History of %d SNR scores that sum to %v", ErrRequest, r.History.Count, r.History.Sum)
	}
	return nil
}

// Allocation is the budget of a task.
type Allocation struct {
	Task       Task    `json:"task"`
	Tier       Tier    `json:"tier"`
	Complexity float64 `json:"complexity"` // 0 to 1

	TimeSeconds float64 `json:"time_seconds"`
	TimeMillis  int64   `json:"time_ms"` // the same in whole milliseconds, rounded down; this can be spent
	Tokens      int64   `json:"tokens"`
	Depth       int64   `json:"depth"`  // how deep reasoning may nest
	Tracks      int64   `json:"tracks"` // lines of reasoning that may run at the same time
	Iterations  int64   `json:"iterations"`

	Confidence       float64 `json:"confidence"` // that the result should reach, 0 to 1
	ExtendedThinking bool    `json:"extended_thinking"`
	NTUWindow        int     `json:"ntu_window"` // for the session's NTU
}

// Remaining returns the allocation as a budget from which nothing has been spent.
func (a Allocation) Remaining() Remaining {
	return Remaining{
		TimeMillis: a.TimeMillis,
		Tokens:     a.Tokens,
		Iterations: a.Iterations,
		Depth:      a.Depth,
		Tracks:     a.Tracks,
	}
}

// signals returns the depth and tracks that follow from a tier.
func signals(t Tier) (depth, tracks int64) {
	return min(depthFull, int64(t)+2), min(tracksFull, 1+int64(t)/2)
}

// complexity returns a weighted mean of four signals, each from 0 to 1: depth (7), tracks (3), effort (6) and
// completion (9). The conversions to float64 round each product, so that no processor can fuse it with the sum.
func (r Request) complexity() float64 {
	depth, tracks := signals(r.Task.Tier())
	gap := KnowledgeGapDefault
	if r.HasKnowledgeGap {
		gap = r.KnowledgeGap
	}

	effort := (min(1, float64(r.Text.Length)/lengthFull) + r.Text.Entropy + gap) / 3
	doubt := 0.5
	if r.History.Count > 0 {
		doubt = 1 - r.History.Sum/float64(r.History.Count)
	}

	completion := (min(1, float64(r.Attempts)/attemptsFull) + doubt) / 2
	sum := float64(7*min(1, float64(depth)/depthFull)) + float64(3*min(1, float64(tracks)/tracksFull)) +
		float64(6*effort) + float64(9*completion)
	return sum / 25
}

// Allocate computes the budget of a task. The error is [ErrRequest].
func Allocate(r Request) (Allocation, error) {
	if err := r.validate(); err != nil {
		return Allocation{}, err
	}

	complexity := r.complexity()
	tier := r.Task.Tier()
	depth, tracks := signals(tier)
	if complexity > RiseTwo {
		tier++
	}
	if complexity > RiseOne {
		tier++
	}

	tier = min(tier, Mega)

	// At full depth the time is 1 + 2.5 times the tier's base, and so are the tokens at full tracks. The whole numbers
	// use 5/2 for 2.5.
	b := &bases[tier]
	return Allocation{
		Task:             r.Task,
		Tier:             tier,
		Complexity:       complexity,
		TimeSeconds:      float64(float64(b.timeMillis/1000) * (1 + float64(2.5*float64(depth))/depthFull)),
		TimeMillis:       b.timeMillis * (2*depthFull + 5*depth) / (2 * depthFull),
		Tokens:           b.tokens * (2*tracksFull + 5*tracks) / (2 * tracksFull),
		Depth:            max(b.depth, depth),
		Tracks:           max(b.tracks, tracks),
		Iterations:       b.iterations,
		Confidence:       b.confidence,
		ExtendedThinking: b.extendedThinking,
		NTUWindow:        b.ntuWindow,
	}, nil
}
