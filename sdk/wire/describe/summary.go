package describe

import (
	"cmp"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// CallSummary describes a call in sentences: what the agent wanted, the decision, and the result.
func CallSummary(c *wire.Call) []string {
	if c.Changed {
		const warning = "The log of this machine was changed after this call: " +
			"the signed proof in the ledger says something else."
		return append([]string{warning}, story(c)...)
	}
	return story(c)
}

func story(call *wire.Call) []string {
	wanted := "make this call"
	if call.Tool != "" {
		wanted = "call " + call.Tool
	}
	if call.Main != nil && *call.Main != effect.UnknownTool() {
		wanted = To(*call.Main)
	}

	who := Agent(call)
	approver := cmp.Or(call.ApprovedBy, approvedBy(call.Approver))
	switch call.Decision {
	case wire.CallDenied:
		return []string{who + " wanted to " + wanted + ". " + denial(call) + result(call), call.Message}
	case wire.CallRejected:
		return []string{who + " asked to " + wanted + ", and " + approver + " rejected it.", call.Reason}
	case wire.CallExpired:
		return []string{who + " asked to " + wanted + ", and nobody decided in time."}
	case wire.CallPending:
		return []string{who + " wants to " + wanted + ". The call has not run: it waits for a person.", call.Message}
	case wire.CallUnused:
		return []string{
			who + " asked to " + wanted + ", and " + approver + " approved it. The agent has not run the call.",
			call.Message,
		}
	case wire.CallApproved:
		if call.Standing {
			return []string{
				who + " wanted to " + wanted + ". It ran under a standing approval that " +
					cmp.Or(call.ApprovedBy, call.Approver) + " signed for this rule and project." + result(call),
				call.Message,
			}
		}
		return []string{
			who + " wanted to " + wanted + ", and " + approver + " approved it." + result(call),
			call.Message,
		}
	case wire.CallObserved:
		return []string{
			"A rule is against this call. The guard only observed, so it did not stop it." + result(call), call.Message,
		}
	case wire.CallUnevaluated:
		return []string{"The region only recorded this call, and did not apply its rules to it." + result(call)}
	case wire.CallUnchecked:
		return []string{"The agent’s program did not ask before the call ran." + result(call)}
	}

	if len(call.Trials) > 0 {
		return []string{"Only rules on trial are against this call, so nobody was asked." + result(call)}
	}
	return []string{"No rule is against this call, so nobody was asked." + result(call)}
}

// denial says what a denial means. Only the log of the agent's machine, which has the directory, knows that nothing
// ran.
func denial(call *wire.Call) string {
	if call.Dir != "" {
		return "The call was denied before it ran, so nothing was changed."
	}
	return "The call was denied. The region cannot see whether the agent obeyed."
}

// Agent returns the name of a call's agent for display.
func Agent(c *wire.Call) string { return cmp.Or(c.Agent, c.AgentID) }

// Machine returns the machine's name in the agent_id of an agent CLI. Unlike a host name, it is unique in a region, and
// the region checks it.
func Machine(c *wire.Call) string {
	if c.Agent == "" {
		return c.Host // [Agent] returns the whole agent_id
	}
	return strings.TrimSuffix(c.AgentID, "."+c.Agent)
}

func approvedBy(approver string) string {
	switch approver {
	case outcome.ApprovalClick: // any program of the user can report that
		return "the agent CLI reported, without a signature, that somebody"
	case "":
		return "a person"
	}
	return approver
}

func result(c *wire.Call) string {
	if onlyClaimsNotRun(c) {
		return " The agent reports that it did not run. The region cannot check that."
	}

	took := ""
	if c.TookMillis > 0 {
		took = " after " + format.Duration(time.Duration(c.TookMillis)*time.Millisecond)
	}

	switch c.Result {
	case wire.ResultDone:
		return " It finished" + took + "."
	case wire.ResultFailed:
		return " It failed" + took + "."
	case wire.ResultRefused:
		return " A person refused it in the agent’s program."
	case wire.ResultBlocked:
		return " The agent’s program did not run it."
	case wire.ResultUnknown:
		return " Nobody reported how it ended."
	}

	return ""
}
