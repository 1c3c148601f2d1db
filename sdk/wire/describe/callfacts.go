package describe

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// ResultOf returns the display text for a call's result. It returns "" if the call was stopped and has none.
func ResultOf(c *wire.Call) string {
	if c.Result == "" && c.MayHaveRun() {
		return NotReported
	}
	return Result(c.Result)
}

// Approval says in a few words who approved a call, or what became of its request. It returns "" if there is neither.
func Approval(c *wire.Call) string {
	if c.Approver == outcome.ApprovalPrompt { // another hook may have answered it, so nobody is named
		return "CLI prompt"
	}
	if c.RequestState == "" {
		return Approver(c)
	}
	return strings.TrimSuffix(string(c.RequestState)+" by "+Approver(c), " by ")
}

// Approver returns the approver who approved or rejected a call, or "" if there is none.
func Approver(c *wire.Call) string {
	last := cmp.Or(c.ApprovedBy, c.Approver)
	if last == "" || c.RequestState == outcome.RequestRejected {
		return last
	}
	return strings.Join(append(outcome.Signers(c.AlsoApprovedBy), last), " and ")
}

// Policy identifies the constitution that the region applied to a call, as in "version 2 (1a2b3c4d)". It returns "" if
// the call is not in the ledger yet.
func Policy(c *wire.Call) string {
	if c.Policy == "" {
		return ""
	}
	return fmt.Sprintf("version %d (%.8s)", c.PolicyVersion, c.Policy)
}

// EqualCalls describes the identical calls that were allowed, with times in now's time zone. It never says that one
// ran, because its result may be unreported. It returns "" if equal is nil.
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
			"earlier calls to this tool, most recently " + when + "; have it checked in the audit log"
	}

	text := fmt.Sprintf("%d identical calls were allowed, most recently %s", equal.Count, when)
	switch equal.Count {
	case 0:
		return "an identical call was allowed " + when + ", but its agent reports that it did not run"
	case 1:
		text = "an identical call was allowed " + when
	}

	if equal.NotRun > 0 {
		text += fmt.Sprintf("; %d more did not run, according to the agent", equal.NotRun)
	}
	return text
}

// Fact is one line of a call's details. A fact without a label continues the one before it.
type Fact struct{ Label, Text string }

// Labels of the facts that views link, extend or show first.
const (
	FactCommand  = "command"
	FactInput    = "input"
	FactAgent    = "agent"
	FactDir      = "dir"
	FactTool     = "tool"
	FactVerdict  = "verdict"
	FactRule     = "rule"
	FactClaim    = "claim"
	FactMessage  = "message"
	FactApproval = "approval"
	FactReason   = "reason"
	FactRepeat   = "repeat"
	FactResult   = "result"
	FactPolicy   = "policy"
	FactSession  = "session"
	FactEntries  = "entries"
)

// factList collects the facts that have a text.
type factList []Fact

func (f *factList) add(label, text string) {
	if text != "" {
		*f = append(*f, Fact{label, text})
	}
}

// CallFacts returns the details of a call, starting with the command, as shown by `bizra log show` and the web UI.
// Times are in now's time zone.
func CallFacts(call *wire.Call, now time.Time) []Fact {
	var list factList
	list.add(FactCommand, Command(call, 0))
	if call.ArgumentsState == wire.ArgumentsPrivate {
		list.add(FactInput, "the agent did not send it; see `disclose` in the constitution")
	}

	list.add("call", call.ID+", "+formatCallTimes(call, now.Location()))
	list.add(FactAgent, strings.TrimSuffix(call.AgentID+", for "+call.Person, ", for "))
	list.add("subagent", call.Subagent)
	list.add(FactDir, call.Dir)
	list.add(FactTool, call.Tool)
	if call.Description != "" {
		list.add("purpose", strconv.Quote(call.Description)+", as the agent describes it")
	}
	list.addEffects(call)

	list.add(FactVerdict, Verdict(call))
	list.add(FactRule, RulesOf(call))
	list.add("cleared", effect.RulesOfConditions(call.Cleared))
	list.add(FactClaim, effect.DescribeClaim(call.ClaimedCleared))
	list.add("amounts", Amounts(call))
	list.add("matched", call.Part)
	list.add(FactMessage, call.Message)
	list.add(FactApproval, approvalDetails(call))
	list.add(FactReason, call.Reason)
	list.add(FactRepeat, EqualCalls(call.Equal, now))
	list.add(FactResult, resultDetails(call))
	list.add("output", call.Output)
	list.add("key", call.Key)
	list.add("context", call.Context)

	list.add(FactPolicy, Policy(call))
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

// addEffects adds one fact for each of a call's effects, and then its measured SNR.
func (f *factList) addEffects(c *wire.Call) {
	// Only this machine's guard has seen the call itself.
	source := ""
	if !IsLocal(c) {
		source = ", as claimed by the agent or detected by the region"
	}

	label := "effects"
	for _, e := range c.Effects {
		f.add(label, EffectWithLabels(e)+source)
		label = ""
	}
	f.addTargets(c.Targets)
}

func (f *factList) addTargets(targets effect.Targets) {
	if targets.Rated() {
		f.add("snr", fmt.Sprintf("%v (measured on the agent's machine)", targets))
	}

	// The signed counts do not distinguish a reported injection from a target, so the call's own targets may all be
	// harmless.
	if targets.Noise > 0 {
		f.add("", "a reported injection that the session has read counts as one such target")
	}
}

// formatCallTimes returns the time of a call, and the one that its agent claims.
func formatCallTimes(c *wire.Call, zone *time.Location) string {
	long := func(text string) string { return LocalTime(text).In(zone).Format("2006-01-02 15:04:05 MST") }
	if c.Claimed != "" {
		return long(c.At) + "; the agent claims " + long(c.Claimed)
	}
	return long(c.At)
}

// approvalDetails describes the state of a call's approval and who gave it. It returns "" if there is nothing to say.
func approvalDetails(call *wire.Call) string {
	switch {
	case len(call.AlsoApprovedBy) > 0 && call.RequestState != "" && call.RequestState != outcome.RequestApproved:
		unsigned := *call
		unsigned.AlsoApprovedBy = nil
		return approvalDetails(&unsigned) + "; signed by " + strings.Join(outcome.Signers(call.AlsoApprovedBy), " and ")
	case call.Approve != "":
		return "pending: `bizra approve " + call.Approve + "`"
	case call.RequestState == outcome.RequestPending:
		return "pending, but the region has not confirmed the request: `bizra approve` lists it"
	case call.RequestState != "":
		return "request " + Approval(call)
	case call.Verdict == outcome.Held && call.Result == wire.ResultRefused:
		return "" // the result says that the user refused
	case call.Verdict == outcome.Held && call.Entry == nil:
		return "left to the agent CLI's prompt, and the CLI has not reported that the call ran"
	case call.Verdict == outcome.Held:
		return "required, but the agent has not requested it"
	case call.Approver == outcome.ApprovalPrompt:
		return "not signed: left to the agent CLI's prompt, which the user or another hook can answer"
	case call.Standing:
		return fmt.Sprintf("standing, for this rule and project: signed by %s with key %s",
			cmp.Or(call.ApprovedBy, "an approver"), call.Approver)
	case call.Approver == outcome.ApprovalSigned:
		return "signed"
	case len(call.AlsoApprovedBy) > 0:
		return "signed by " + Approver(call) + ", the last with key " + call.Approver
	case call.ApprovedBy != "":
		return "signed by " + call.ApprovedBy + " with key " + call.Approver
	case call.Approver != "":
		return "signed by " + call.Approver
	}
	return ""
}

// resultDetails describes a call's result with its cause or duration, and marks one that only the agent vouches for.
func resultDetails(c *wire.Call) string {
	text := ResultOf(c)
	switch {
	case text == "", text == NotReported:
		return text
	case c.Result == wire.ResultRefused:
		text += " by the user, so it did not run"
	case c.Result == wire.ResultBlocked:
		text += " on the agent's machine, so it did not run"
	case c.TookMillis > 0:
		text += " after " + (time.Duration(c.TookMillis) * time.Millisecond).String()
	}
	if c.Result == wire.ResultReturned {
		text += ", and may have succeeded or failed"
	}

	// Whoever has an agent's key can sign any result.
	if !IsLocal(c) {
		text += ", as reported by the agent"
	}
	return text
}
