package wire

import (
	"slices"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Trace sums up a session. With one page of the session's entries, it is enough to draw that part of its graph.
type Trace struct {
	Before Progress     `json:"before"` // before the entry in the request
	Total  Progress     `json:"total"`
	Curve  []TracePoint `json:"curve"` // at most 301 samples of the whole session, evenly spaced in time
	// TokensWithheld is true if the tokens are left out. Only readers and the agents of the session's owner get them.
	TokensWithheld bool `json:"tokens_withheld,omitempty"`
}

// TracePoint is the belief and the tokens of a session after one of its entries.
type TracePoint struct {
	Index  int64        `json:"index"`
	Time   outcome.Time `json:"time,omitempty"`   // log time
	Belief *float64     `json:"belief,omitempty"` // of the NTU; nil before the first reported result
	Tokens int64        `json:"tokens,omitempty"` // that its model calls have reported
}

// Progress sums up the entries of a session as far as one of them.
type Progress struct {
	TracePoint
	Entries     int64   `json:"entries"`             // refused ones too
	Calls       int64   `json:"calls,omitempty"`     // accepted transitions to computing
	Wasted      int64   `json:"wasted,omitempty"`    // calls that failed, repeated an earlier one or reverted an edit
	Rollbacks   int64   `json:"rollbacks,omitempty"` // accepted ones
	Overspent   int64   `json:"overspent,omitempty"` // steps that the budget refused
	Lowest      float64 `json:"lowest_belief,omitempty"`
	LowestIndex int64   `json:"lowest_index,omitempty"` // of the entry with that belief; 0 before the first result
	Lanes       Lanes   `json:"lanes,omitempty"`
}

// Lanes gives each tip of a session a column in its graph. An element is the start of a tip's head, or "" if the lane
// is free.
type Lanes []string

const laneDigits = 16

// Add returns the lane of a session's next entry and the lanes of its parents. A branch and a refused step get the
// first free lane. Other steps continue the leftmost lane of their parents.
func (l *Lanes) Add(e *Entry) (lane int, from []int) {
	short := func(head string) string { return head[:min(len(head), laneDigits)] }
	for _, parent := range e.Parents {
		if i := slices.Index(*l, short(parent)); i >= 0 && parent != "" {
			from = append(from, i)
		}
	}

	if e.Gate == "" && e.Action != action.SessionBranch && len(from) > 0 {
		for _, i := range from {
			(*l)[i] = ""
		}
		lane = slices.Min(from)
	} else {
		lane = slices.Index(*l, "")
		if lane < 0 {
			lane = len(*l)
			*l = append(*l, "")
		}
	}

	if e.Gate == "" && e.Receipt.State != "terminated" {
		(*l)[lane] = short(e.Receipt.Head)
	}
	return lane, from
}
