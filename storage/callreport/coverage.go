package callreport

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// ListedMax is the most gaps, erasures or unconfirmed calls that a [Coverage] lists. It counts all.
const ListedMax = 100

// Coverage says what a list of calls has, and what it cannot have.
type Coverage struct {
	Filters Filters `json:"filters"`

	// Entries is the sum of Calls and Others. Calls is the sum of Listed, Excluded, Partial and all of Unsearched.
	Entries  int64 `json:"entries"`
	Calls    int64 `json:"calls"`    // entries with a verdict
	Others   int64 `json:"others"`   // entries without one
	Listed   int64 `json:"listed"`   // calls that pass the filters
	Excluded int64 `json:"excluded"` // calls that certainly do not
	Partial  int64 `json:"partial"`  // partial matches that are not listed; see [wire.CallQuery.Partial]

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
	Unsearched       Missing `json:"unsearched"`        // calls that are not listed, but may match

	// Retries counts the allowed calls in the list that retry an earlier one; see [wire.Call.ChargedEntry].
	Retries int64 `json:"retries,omitempty"`
	// WithClaims counts the calls in the list with a condition that only their sender has cleared.
	WithClaims int64 `json:"with_claims,omitempty"`

	// Unconfirmed has the first calls whose input is available, but does not confirm the leader's analysis.
	Unconfirmed      []Doubt `json:"unconfirmed,omitempty"`
	UnconfirmedCount int64   `json:"unconfirmed_count,omitempty"`
	// PartlyChecked counts the calls whose analysis could not be repeated under the region's own rules of their time.
	PartlyChecked int64 `json:"partly_checked,omitempty"`

	Recoveries []Recovery `json:"recoveries,omitempty"`

	Gaps     []Gap `json:"gaps,omitempty"` // the latest, of all agents
	GapCount int64 `json:"gap_count"`

	Erasures     []int64 `json:"erasures,omitempty"` // indexes of the first entries that erase attachments
	ErasureCount int64   `json:"erasure_count"`
}

// Missing counts calls by the reason why their arguments or effects are not known.
type Missing struct {
	Erased      int64 `json:"erased"`      // by an entry under the certificate
	Private     int64 `json:"private"`     // the region never received them
	Unavailable int64 `json:"unavailable"` // the region received them, but the source did not supply them

	// Invalid counts the calls that a search did not select, but whose input other programs may read differently.
	Invalid int64 `json:"invalid,omitempty"`

	// ClaimedEffects counts the calls that a filter by effect did not select, but whose effects only their sender
	// knows.
	ClaimedEffects int64 `json:"claimed_effects,omitempty"`
}

func (m *Missing) add(state string) {
	switch state {
	case wire.ArgumentsErased:
		m.Erased++
	case wire.ArgumentsPrivate:
		m.Private++
	case wire.ArgumentsUnavailable:
		m.Unavailable++
	}
}

// Total returns the number of calls.
func (m *Missing) Total() int64 {
	return m.Erased + m.Private + m.Unavailable + m.Invalid + m.ClaimedEffects
}

// String returns the number of calls, and how many there are for each reason.
func (m *Missing) String() string {
	var reasons []string
	if m.Erased > 0 {
		reasons = append(reasons, fmt.Sprint(m.Erased, " erased"))
	}
	if m.Invalid > 0 {
		reasons = append(reasons, fmt.Sprint(m.Invalid, " whose input is not strictly valid JSON"))
	}
	if m.ClaimedEffects > 0 {
		const why = " with effects that only their sender reported; " +
			"`tools:` or `disclose` in the constitution avoids that"
		reasons = append(reasons, fmt.Sprint(m.ClaimedEffects, why))
	}
	if m.Private > 0 {
		reasons = append(reasons, fmt.Sprint(m.Private, " never sent to the region"))
	}
	if m.Unavailable > 0 {
		const why = " NOT SUPPLIED by the source, and no certified entry erased them"
		reasons = append(reasons, fmt.Sprint(m.Unavailable, why))
	}

	calls := format.Count(m.Total(), "call", "calls")
	return calls + " (" + strings.Join(reasons, "; ") + ")"
}

// Doubt says why the leader's analysis of a call is not confirmed.
type Doubt struct {
	Entry  int64  `json:"entry"`
	Result string `json:"result"`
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
		format.Count(c.Listed, "call matches", "calls match"), verdict, c.FirstEntry, c.LastEntry, c.From, c.To)
	say("filters: %s", &c.Filters)

	partial := ""
	if c.Partial > 0 {
		partial = fmt.Sprintf(" + %d partial", c.Partial)
	}
	say("entries: %d = %d with a call + %d without; calls: %d = %d listed + %d excluded + %d unsearchable%s",
		c.Entries, c.Calls, c.Others, c.Calls, c.Listed, c.Excluded, c.Unsearched.Total(), partial)

	if c.Partial > 0 {
		say("NOT LISTED: %s with the text only as a part of a word, in another form or in a result; "+
			"--partial adds them",
			format.Count(c.Partial, "call", "calls"))
	}
	if c.Unsearched != (Missing{}) {
		say("NOT SEARCHED: %s matching the other filters", &c.Unsearched)
	}
	if c.WithoutArguments != (Missing{}) {
		say("listed without arguments: %s", &c.WithoutArguments)
	}
	if c.Retries > 0 {
		say("listed as a retry, which is not charged again: %s; in a count or a sum, "+
			"take each charged_entry of the CSV once", format.Count(c.Retries, "allowed call", "allowed calls"))
	}
	if c.WithClaims > 0 {
		say("listed with a condition that only the agent claims is false: %s; see claimed_cleared in CSV or JSON",
			format.Count(c.WithClaims, "call", "calls"))
	}

	for _, doubt := range c.Unconfirmed {
		say("entry %d: analysis %s", doubt.Entry, doubt.Result)
	}
	if more := c.UnconfirmedCount - int64(len(c.Unconfirmed)); more > 0 {
		say("analysis NOT CONFIRMED for %s", format.Count(more, "more call", "more calls"))
	}
	if c.PartlyChecked > 0 {
		say("NOT FULLY CHECKED: the analysis of %s matches the federation's rules, but the source has pruned the "+
			"region's own rules of that time", format.Count(c.PartlyChecked, "call", "calls"))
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

func (c *Coverage) addListed(call *wire.Call) {
	c.Listed++
	c.WithoutArguments.add(call.ArgumentsState)
	if call.Retries != 0 && call.Verdict == outcome.Allowed {
		c.Retries++
	}
	if len(call.ClaimedCleared) > 0 {
		c.WithClaims++
	}
}

// addDoubt does nothing if result is "".
func (c *Coverage) addDoubt(index int64, result string) {
	switch result {
	case "":
	case rulesPruned:
		c.PartlyChecked++
	default:
		c.UnconfirmedCount++
		if len(c.Unconfirmed) < ListedMax {
			c.Unconfirmed = append(c.Unconfirmed, Doubt{Entry: index, Result: result})
		}
	}
}

func (c *Coverage) addErasure(recorded *entry.Entry) {
	if !recorded.Accepted(action.AttachmentErase) {
		return
	}

	c.ErasureCount++
	if len(c.Erasures) < ListedMax {
		c.Erasures = append(c.Erasures, recorded.Index)
	}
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
