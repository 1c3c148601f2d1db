package callreport

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// ListedMax is the most gaps, and the most erasures, that a [Coverage] lists. It counts all.
const ListedMax = 100

// Coverage says what a list of calls has, and what it cannot have.
type Coverage struct {
	Calls int64 `json:"calls"` // in the list

	// Complete is set if the list has every matching call from FirstEntry to LastEntry. It says nothing about calls
	// that are not in those entries: see Recoveries and Gaps.
	Complete   bool         `json:"complete"`
	FirstEntry int64        `json:"first_entry"` // above 0 if the source has pruned
	LastEntry  int64        `json:"last_entry"`  // the last one under the certificate
	From       outcome.Time `json:"from"`        // when the region recorded FirstEntry
	To         outcome.Time `json:"to"`          // when it recorded LastEntry

	// Uncertified is the number of later entries that the source claims to have. [List] does not set it.
	Uncertified int64 `json:"uncertified,omitempty"`

	WithoutArguments Missing `json:"without_arguments"` // calls in the list
	Unsearched       Missing `json:"unsearched"`        // calls that are not listed, but whose arguments may match

	// ClaimedEarlier is the number of calls that are not listed because their agents claim a time before
	// [wire.ActivityQuery.Since], although the region recorded them later.
	ClaimedEarlier int64 `json:"claimed_earlier,omitempty"`
	// ClaimedLater is the same for calls that claim a time from [wire.ActivityQuery.Until] on.
	ClaimedLater int64 `json:"claimed_later,omitempty"`

	Recoveries []Recovery `json:"recoveries,omitempty"`

	Gaps     []Gap `json:"gaps,omitempty"` // the latest, of all agents
	GapCount int64 `json:"gap_count"`

	Erasures     []int64 `json:"erasures,omitempty"` // indexes of the first entries that erase attachments
	ErasureCount int64   `json:"erasure_count"`
}

// Missing counts calls by the reason why their arguments are missing.
type Missing struct {
	Erased      int64 `json:"erased"`      // by an entry under the certificate
	Private     int64 `json:"private"`     // the region never received them
	Unavailable int64 `json:"unavailable"` // the region received them, but the source did not supply them

	PartlyErased int64 `json:"partly_erased,omitempty"` // a request or another attempt still has a copy
}

func (m *Missing) add(call *wire.Call) {
	switch call.ArgumentsState {
	case wire.ArgumentsErased:
		m.Erased++
	case wire.ArgumentsPartlyErased:
		m.PartlyErased++
	case wire.ArgumentsPrivate:
		m.Private++
	case wire.ArgumentsUnavailable:
		m.Unavailable++
	}
}

// String returns the number of calls, and how many there are for each reason.
func (m *Missing) String() string {
	var reasons []string
	if m.Erased > 0 {
		reasons = append(reasons, fmt.Sprint(m.Erased, " erased"))
	}
	if m.PartlyErased > 0 {
		const advice = "run `bizra ledger erase --call` to erase the rest"
		reasons = append(reasons, fmt.Sprint(m.PartlyErased, " partly erased: ", advice))
	}
	if m.Private > 0 {
		reasons = append(reasons, fmt.Sprint(m.Private, " never sent to the region"))
	}
	if m.Unavailable > 0 {
		const why = " NOT SUPPLIED by the source, and no certified entry erased them"
		reasons = append(reasons, fmt.Sprint(m.Unavailable, why))
	}

	calls := format.Count(m.Erased+m.PartlyErased+m.Private+m.Unavailable, "call", "calls")
	return calls + " (" + strings.Join(reasons, "; ") + ")"
}

// Recovery is a restore of the region. Entries that it had acknowledged after the first Kept may be lost.
type Recovery struct {
	Kept int64        `json:"kept"`
	At   outcome.Time `json:"at"`
}

// Gap is a range of records that a machine has numbered, and that the ledger does not have.
type Gap struct {
	AgentID string `json:"agent_id"`
	Machine string `json:"machine"`
	outcome.RecordGap
}

// Statement returns the coverage for people, one fact in each line.
func (c *Coverage) Statement() []string {
	var lines []string
	say := func(text string, args ...any) { lines = append(lines, fmt.Sprintf(text, args...)) }

	verdict := "the list is complete"
	if !c.Complete {
		verdict = "the list MAY BE INCOMPLETE"
	}
	say("%s: %s for entries %d to %d, recorded from %s to %s",
		format.Count(c.Calls, "call matches", "calls match"), verdict, c.FirstEntry, c.LastEntry, c.From, c.To)

	if !c.Complete {
		say("NOT SEARCHED: the arguments of %s matching the other filters", &c.Unsearched)
	}
	if c.ClaimedEarlier > 0 {
		say("NOT LISTED: %s recorded after --since but timestamped earlier by the agent; use --recorded-since",
			format.Count(c.ClaimedEarlier, "call", "calls"))
	}
	if c.ClaimedLater > 0 {
		say("NOT LISTED: %s recorded before --until but timestamped later by the agent; add 2 minutes to --until",
			format.Count(c.ClaimedLater, "call", "calls"))
	}
	if c.WithoutArguments != (Missing{}) {
		say("listed without arguments: %s", &c.WithoutArguments)
	}

	if c.Uncertified > 0 && c.WithoutArguments.Unavailable+c.Unsearched.Unavailable > 0 {
		say("an erasure is recognized only after it is certified; if you just erased arguments, rerun the audit later")
	}

	if c.FirstEntry > 0 {
		say("NOT COVERED: entries 0 to %d, which the source has pruned; audit an older backup to cover them",
			c.FirstEntry-1)
	}

	later := "not covered: calls and results that the region recorded later"
	if c.Uncertified > 0 {
		later += "; the source claims to have " + format.Count(c.Uncertified, "more entry", "more entries")
	}
	say("%s", later)

	for _, recovery := range c.Recoveries {
		say("RECOVERY at %s: calls recorded between entry %d and that time may have been lost",
			recovery.At, recovery.Kept-1)
	}
	for _, gap := range c.Gaps {
		say("GAP: %s on machine %s: %s, since %s", gap.AgentID, gap.Machine, describe.Gap(gap.RecordGap), gap.Since)
	}
	if more := c.GapCount - int64(len(c.Gaps)); more > 0 {
		say("GAP: and %d more before these", more)
	}
	if c.GapCount == 0 {
		say("gaps: none found in any machine's numbered records")
	}

	return append(lines, "erasures: "+c.describeErasures())
}

func (c *Coverage) describeErasures() string {
	if c.ErasureCount == 0 {
		return "none"
	}

	indexes := make([]string, len(c.Erasures))
	for i, index := range c.Erasures {
		indexes[i] = fmt.Sprint(index)
	}
	text := "in entry " + strings.Join(indexes, ", ")

	if more := c.ErasureCount - int64(len(c.Erasures)); more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}
