package wire

import (
	"slices"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Trace summarizes a session. Together with a page of the session's entries, it is sufficient to draw that part of the
// session graph.
type Trace struct {
	Before Progress     `json:"before"` // progress before the requested entry
	Total  Progress     `json:"total"`
	Curve  []TracePoint `json:"curve"` // at most 301 samples of the whole session, evenly spaced in time
	// TokensWithheld reports whether token counts are omitted. They are visible only to readers and agents of the
	// session's owner.
	TokensWithheld bool `json:"tokens_withheld,omitempty"`
}

// TracePoint holds a session's belief and token count after one of its entries.
type TracePoint struct {
	Index  int64        `json:"index"`
	Time   outcome.Time `json:"time,omitempty"`   // log time
	Belief *float64     `json:"belief,omitempty"` // NTU belief; nil before the first reported result
	Tokens int64        `json:"tokens,omitempty"` // tokens reported by its model calls
}

// Progress summarizes a session's entries up to a given entry.
type Progress struct {
	TracePoint
	Entries     int64   `json:"entries"`             // including denied entries
	Calls       int64   `json:"calls,omitempty"`     // accepted transitions to computing
	Wasted      int64   `json:"wasted,omitempty"`    // calls that failed, repeated an earlier one or reverted an edit
	Rollbacks   int64   `json:"rollbacks,omitempty"` // accepted rollbacks
	Overspent   int64   `json:"overspent,omitempty"` // steps denied by the budget
	Lowest      float64 `json:"lowest_belief,omitempty"`
	LowestIndex int64   `json:"lowest_index,omitempty"` // of the entry with that belief; 0 before the first result
	Lanes       Lanes   `json:"lanes,omitempty"`
}

// Lanes assigns each tip of a session to a column in the session graph. Each element is a prefix of a tip's head, or ""
// if the lane is free.
type Lanes []string

const laneDigits = 16

// Add returns the lane of a session's next entry and the lanes of its parents. Branches and denied steps are assigned
// the first free lane. Other steps continue in the leftmost lane of their parents.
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

	// A denied or terminating step leaves no tip, so its lane stays free.
	if e.Gate == "" && e.Receipt.State != "terminated" {
		(*l)[lane] = short(e.Receipt.Head)
	}
	return lane, from
}
