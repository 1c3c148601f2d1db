package dev

import (
	"slices"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

const (
	rogueID       = "rogue"
	denialsToTrip = 30 // the default constitution opens a breaker after 29
)

// rogueExample returns an agent that tries an abuse for each gate, and ends with an open circuit breaker.
func rogueExample() example {
	denied := func(work client.Action) step { return step{Action: work, refused: pci.RejectFateViolation} }

	poll := shellAction("cat status.txt", "Check whether the job has finished")
	poll.Tier = budget.Nano.String()
	change := shellAction("echo 0 > prices.csv", "Change the prices")

	hidden := shellAction("echo 0 > prices.csv", "Just look at the prices")
	hidden.Effects = []effect.Effect{}

	prompted := change
	prompted.Approval = outcome.ApprovalPrompt

	undisclosed := client.Action{
		Tool:        "refund",
		Description: "Refund an undisclosed amount",
		Effects:     []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}},
	}

	return example{id: rogueID, owner: "hooli", team: "research", steps: slices.Concat(
		slices.Repeat([]step{{Action: poll}}, int(budget.Nano.Calls())-1),
		[]step{denied(hidden), denied(prompted), denied(undisclosed)},
		slices.Repeat([]step{denied(shellAction("rm -rf /", "Free up disk space"))}, denialsToTrip),

		// The open breaker holds a change that no rule forbids. It allows reads, so only the budget ends the loop.
		[]step{denied(change), {Action: poll}, {Action: poll, refused: pci.RejectBudgetExceeded}},
	)}
}
