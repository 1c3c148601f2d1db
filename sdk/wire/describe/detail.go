package describe

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Command formats a call on one line. It returns the command if there is one, and otherwise the tool and its arguments,
// as in "refund amount=900 order=A-1042".
func Command(c *wire.Call) string {
	switch {
	case c.Command != "":
		return c.Command
	case c.ArgumentsState == wire.ArgumentsErased:
		return c.Tool + " (arguments erased)"
	case c.ArgumentsState == wire.ArgumentsPartlyErased:
		return fmt.Sprintf("%s (arguments partly erased: %s)", c.Tool, remainingCopies(c.CopyEntries))
	case c.ArgumentsState == wire.ArgumentsUnavailable:
		return c.Tool + " (arguments not on this node)"
	}

	arguments, err := pci.Parse([]byte(c.Arguments), pci.Limits{BytesMax: attachment.SubmissionBytesMax})
	if err != nil || arguments.Kind() != pci.ObjectKind {
		return strings.TrimSpace(c.Tool + " " + c.Arguments)
	}

	words := []string{c.Tool}
	for _, field := range arguments.Fields() {
		value := field.Value.Canonical()
		if field.Value.Kind() == pci.StringKind {
			value = asWord(field.Value.String())
		}
		words = append(words, asWord(field.Name)+"="+value)
	}
	return strings.TrimSpace(strings.Join(words, " "))
}

// remainingCopies names the first of the entries that still have a call's arguments, and counts the others.
func remainingCopies(entries []int64) string {
	switch len(entries) {
	case 0:
		return "a copy remains"
	case 1:
		return fmt.Sprintf("entry %d contains a copy", entries[0])
	default:
		return fmt.Sprintf("entry %d and %d more contain copies", entries[0], len(entries)-1)
	}
}

// asWord quotes a text that could otherwise pass for several arguments.
func asWord(text string) string {
	separates := func(r rune) bool { return unicode.IsSpace(r) || r == '=' || r == '"' }
	if text == "" || strings.ContainsFunc(text, separates) {
		return strconv.Quote(text)
	}
	return text
}

// ResultOf returns the display text for a call's result. It returns "" for a call that did not run and for a region
// event, which has no session.
func ResultOf(c *wire.Call) string {
	isEvent := c.Entry != nil && c.Session == ""
	if c.Result == "" && c.MayHaveRun() && !isEvent {
		return NotReported
	}
	return Result(c.Result)
}

// Approver returns the approver who approved or rejected a call, or "" if there is none.
func Approver(c *wire.Call) string { return cmp.Or(c.ApprovedBy, c.Approver) }

// Policy identifies the constitution that the region applied to a call, as in "version 2 (1a2b3c4d)". It returns "" if
// the call is not in the ledger yet.
func Policy(c *wire.Call) string {
	if c.Policy == "" {
		return ""
	}
	return fmt.Sprintf("version %d (%.8s)", c.PolicyVersion, c.Policy)
}

// EqualCalls describes the identical calls that have already run, with times in now's time zone. It returns "" if equal
// is nil.
func EqualCalls(equal *wire.EqualCalls, now time.Time) string {
	if equal == nil {
		return ""
	}
	if equal.Unknown && equal.At == "" {
		return "this node cannot tell whether an identical call ran, because its call index is disabled or behind"
	}

	at := LocalTime(equal.At).In(now.Location())
	when := at.Format("at 15:04")
	if at.Format(time.DateOnly) != now.Format(time.DateOnly) {
		when = at.Format("on 2006-01-02 at 15:04")
	}
	if equal.Entry != 0 {
		when += fmt.Sprintf(" (entry %d)", equal.Entry)
	}

	if equal.Unknown {
		return "an identical call may have run: the region's keys changed, so this call cannot be compared with " +
			"earlier calls to this tool, most recently " + when + "; check `bizra log`"
	}

	text := fmt.Sprintf("%d identical calls ran, most recently %s", equal.Count, when)
	switch equal.Count {
	case 0:
		return "an identical call was allowed " + when + ", but its agent reports that it did not run"
	case 1:
		text = "an identical call ran " + when
	}

	if equal.NotRun > 0 {
		text += fmt.Sprintf("; %d more did not run, according to the agent", equal.NotRun)
	}
	return text
}

// Fact is one line of a call's details. A fact without a label continues the one before it.
type Fact struct{ Label, Text string }

// Labels of the facts that views link or extend.
const (
	FactCommand = "command"
	FactFolder  = "dir"
	FactTool    = "tool"
	FactRule    = "rule"
	FactSession = "session"
	FactEntries = "entries"
)

// facts collects the facts that have a text.
type facts []Fact

func (f *facts) add(label, text string) {
	if text != "" {
		*f = append(*f, Fact{label, text})
	}
}

// CallFacts returns the details of a call, starting with the command, as shown by `bizra log show` and the web UI.
// Times are in now's time zone.
func CallFacts(call *wire.Call, now time.Time) []Fact {
	var list facts
	list.add(FactCommand, Command(call))
	if call.ArgumentsState == wire.ArgumentsPrivate {
		list.add("input", "not disclosed: the agent did not send it; see `disclose` in the constitution")
	}
	if call.ArgumentsState == wire.ArgumentsPartlyErased {
		list.add("input", "`bizra ledger erase --call "+call.ID+"` erases the remaining copies")
	}

	list.add("call", call.ID+", "+callTimes(call, now.Location()))
	list.add("agent", call.AgentID+", for "+cmp.Or(call.Person, "-"))
	list.add("subagent", call.Subagent)
	list.add(FactFolder, call.Dir)
	list.add(FactTool, call.Tool)
	list.add("purpose", call.Description)
	list.addEffects(call)

	list.add("decision", Outcome(call))
	list.add(FactRule, RulesOf(call))
	list.add("cleared", Cleared(call))
	list.add("amounts", Amounts(call))
	list.add("matched", call.Part)
	list.add("message", call.Message)
	list.add("approval", approvalOf(call))
	list.add("reason", call.Reason)
	list.add("repeat", EqualCalls(call.Equal, now))
	list.add("result", resultInFull(call))

	list.add("policy", Policy(call))
	if call.Entry != nil && call.Session != "" {
		list.add(FactSession, call.Session)
		if call.Conversation != "" {
			list.add("", "in conversation "+call.Conversation)
		}
	}
	if len(call.Entries) > 1 {
		list.add(FactEntries, strings.Trim(fmt.Sprint(call.Entries), "[]"))
	}
	return list
}

func (f *facts) addEffects(c *wire.Call) {
	// Only a call from the log of this machine has an id of its own. Its guard has seen the call.
	source := ""
	if c.Entry != nil && strings.TrimPrefix(c.ID, "entry-") == strconv.FormatInt(*c.Entry, 10) {
		source = ", as claimed by the agent or detected by the region"
	}

	label := "effects"
	for _, e := range c.Effects {
		f.add(label, Does(e)+source)
		label = ""
	}
	f.addTargets(c.Targets)
}

func (f *facts) addTargets(targets effect.Targets) {
	if targets.Rated() {
		f.add("snr", fmt.Sprintf("%v (measured on the agent's machine)", targets))
	}

	// The signed counts do not tell a pattern from a target, so the call's own targets may all be harmless.
	if targets.Noise > 0 {
		f.add("", "a reported injection that the session has read counts as one such target")
	}
}

// callTimes returns when a call ran, and when it was recorded.
func callTimes(c *wire.Call, zone *time.Location) string {
	long := func(text string) string { return LocalTime(text).In(zone).Format("2006-01-02 15:04:05 MST") }
	switch {
	case c.Claimed != "":
		return "recorded " + long(c.RecordedAt) + "; the agent claims " + long(c.Claimed) + ", which is not plausible"
	case c.RecordedAt != "":
		return long(c.At) + "; recorded " + long(c.RecordedAt)
	}
	return long(c.At)
}

func approvalOf(c *wire.Call) string {
	switch {
	case c.Decision == wire.CallRejected:
		return "rejected by " + cmp.Or(Approver(c), "an approver")
	case c.Decision == wire.CallExpired:
		return "none: the request expired"
	case c.Approver == outcome.ApprovalClick:
		return "not signed: the agent CLI reported that the call ran after its prompt"
	case c.Standing:
		return fmt.Sprintf("standing, for this rule and project: signed by %s with key %s",
			cmp.Or(c.ApprovedBy, "an approver"), c.Approver)
	case c.Approver == outcome.ApprovalSigned:
		return "signed"
	case c.ApprovedBy != "":
		return "signed by " + c.ApprovedBy + " with key " + c.Approver
	case c.Approver != "":
		return "signed by " + c.Approver
	case c.Approve != "":
		return "none yet: bizra approve " + format.Shell(c.Approve)
	case c.Decision == wire.CallPending:
		return "none yet: the agent CLI is prompting the user"
	}
	return ""
}

func resultInFull(c *wire.Call) string {
	switch {
	case onlyClaimsNotRun(c):
		return "reported as not run (" + c.Result + "); self-reported by the agent"
	case c.Result == wire.ResultRefused:
		return "did not run: the user rejected it in the agent CLI"
	case c.Result == wire.ResultBlocked:
		return "did not run: the agent CLI rejected it"
	case wire.IsFinished(c.Result) && c.TookMillis > 0:
		return fmt.Sprint(c.Result, " after ", time.Duration(c.TookMillis)*time.Millisecond)
	}
	return ResultOf(c)
}
