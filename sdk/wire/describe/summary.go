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

// CallSummary returns sentences describing what the agent attempted, the decision, and the result.
func CallSummary(c *wire.Call) []string {
	if c.Changed {
		const warning = "This machine's log was modified after this call: " +
			"it does not match the signed proof in the ledger."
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
		return []string{who + " asked to " + wanted + ", but the approval request expired."}
	case wire.CallPending:
		return []string{who + " wants to " + wanted + ". The call is pending approval and has not run.", call.Message}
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
			"This call violates a rule, but ran because the guard was in audit mode." + result(call), call.Message,
		}
	case wire.CallUnevaluated:
		return []string{"The region recorded this call without evaluating it against its rules." + result(call)}
	case wire.CallUnchecked:
		return []string{"The agent CLI did not request a check before running the call." + result(call)}
	}

	if len(call.Trials) > 0 {
		return []string{"Only audit-mode rules matched this call, so no approval was required." + result(call)}
	}
	return []string{"No rule matched this call, so no approval was required." + result(call)}
}

// denial says what a denial means. Only the log of the agent's machine, which has the directory, knows that nothing
// ran.
func denial(call *wire.Call) string {
	if call.Dir != "" {
		return "The call was denied before it ran, so nothing was changed."
	}
	return "The call was denied. The region cannot verify that the agent complied."
}

// Agent returns the name of a call's agent for display.
func Agent(c *wire.Call) string { return cmp.Or(c.Agent, c.AgentID) }

// Machine returns the machine name from an agent CLI's agent_id. Unlike a hostname, this name is unique within a region
// and is verified by the region.
func Machine(c *wire.Call) string {
	if c.Agent == "" {
		return c.Host // [Agent] returns the whole agent_id
	}
	return strings.TrimSuffix(c.AgentID, "."+c.Agent)
}

func approvedBy(approver string) string {
	switch approver {
	case outcome.ApprovalClick: // any program of the user can report that
		return "the agent CLI reported, without a signature, that someone"
	case "":
		return "an approver"
	}
	return approver
}

func result(c *wire.Call) string {
	if onlyClaimsNotRun(c) {
		return " The agent reports that it did not run. The region cannot verify this."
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
		return " The user rejected it in the agent CLI."
	case wire.ResultBlocked:
		return " The agent CLI did not run it."
	case wire.ResultUnknown:
		return " No result was reported."
	}

	return ""
}
