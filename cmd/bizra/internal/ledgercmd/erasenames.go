package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// foundCalls has the names by which machines find the erased calls in their logs. Orders list them like attachments.
type foundCalls struct {
	proofs        map[string]bool
	conversations map[string]bool // see [wire.ConversationName]
	agents        map[string]bool // IDs of those that made the calls

	isInOtherLedger  bool // a workstation's index has some that its ledger lacks
	hasPermanentName bool // the ledger itself has the value of --session
}

func newFoundCalls() *foundCalls {
	return &foundCalls{proofs: map[string]bool{}, conversations: map[string]bool{}, agents: map[string]bool{}}
}

// addAttempt notes a call whose texts the erasure covers.
func (opts *eraseOptions) addAttempt(call *wire.Call, isInLedger bool) {
	opts.found.agents[call.AgentID] = true
	opts.found.isInOtherLedger = opts.found.isInOtherLedger || !isInLedger

	isSessionID := isInLedger && call.ConversationDigest == "" && call.Conversation != ""
	opts.found.hasPermanentName = opts.found.hasPermanentName || (isSessionID && call.Conversation == opts.session)

	isNamed := call.AgentID == opts.agent || (call.Session != "" && call.Session == opts.session)
	if call.Digest != "" && (!isNamed || opts.narrowsSession() || !isInLedger) {
		opts.found.proofs[call.Digest] = true
	}
}

// listNames returns the names for the next orders. Unlike an attachment, a proof is found again after its erasure, so
// it leaves out those that an earlier order has.
func (f *foundCalls) listNames(ctx context.Context, region *client.Client) ([]string, error) {
	if len(f.proofs) == 0 {
		return nil, nil
	}

	proofs := maps.Clone(f.proofs)
	for page, err := range region.Erasures(ctx, 0) {
		if errors.Is(err, wire.ErrNotFound) {
			break // a node of 0.1.0
		}
		if err != nil {
			return nil, err
		}

		for _, order := range page.Orders {
			signed, err := pci.Decode(order.Envelope)
			if err != nil {
				return nil, err
			}
			for _, sum := range entry.ReadErasure(pci.ReadObject(signed.Payload.Data)).Attachments {
				delete(proofs, fmt.Sprintf("%x", sum))
			}
		}
	}
	return slices.Sorted(maps.Keys(proofs)), nil
}

// checkAgent refuses a value of --agent that an order would record, unless it is an agent's ID. An unknown one may be a
// customer's name. The region would deny the order, but record it.
func (opts *eraseOptions) checkAgent(cmd *cobra.Command, region *client.Client) error {
	if opts.agent == "" || opts.narrowsSession() {
		return nil
	}

	ctx := cmd.Context()
	_, err := region.Agent(ctx, opts.agent)
	opts.otherAgents = agentsBehind(ctx, region, opts.agent, err == nil)

	if len(opts.otherAgents) > 0 {
		count, _ := opts.countCovered(ctx, region, nil) // without it, the order may erase nothing
		if err != nil || count == nil || count.Attachments == 0 {
			return opts.explainSeveralAgents(cmd)
		}
	}

	// A workstation's index also has the agents of its earlier ledgers.
	if errors.Is(err, wire.ErrNotFound) {
		page, _ := region.Calls(opts.Token).List(ctx, wire.CallQuery{Agent: opts.agent, Limit: 1})
		opts.isFormerAgent = page != nil && len(page.Calls) > 0 && page.Calls[0].AgentID == opts.agent &&
			page.Calls[0].IsInLocalLog()
	}

	switch {
	case opts.unknown, opts.isFormerAgent:
		return nil
	case errors.Is(err, wire.ErrNotFound):
		return fmt.Errorf("nothing was erased, because agent %q was not found: check the ID with `bizra agent list`, "+
			"or add --record-unknown", opts.agent)
	}
	return err
}

func (opts *eraseOptions) explainSeveralAgents(cmd *cobra.Command) error {
	lines := make([]string, len(opts.otherAgents))
	for i, agentID := range opts.otherAgents {
		lines[i] = "\n  " + terminal.Escape(opts.commandFor(cmd, agentID))
	}
	return usage.Errorf("nothing was erased, because --agent requires a single agent_id, and %s stands for %s. Run:%s",
		opts.agent, format.Count(len(lines), "agent", "agents"), strings.Join(lines, ""))
}

// commandFor returns the command that erases another agent.
func (opts *eraseOptions) commandFor(cmd *cobra.Command, agentID string) string {
	return suggest.WithFlags(cmd, "bizra ledger erase --agent "+format.Shell(agentID))
}

// agentsBehind returns the IDs of a workstation's agents. If name is no ID, it returns those that share the name.
func agentsBehind(ctx context.Context, region *client.Client, name string, isID bool) (ids []string) {
	agents, _ := lint.Agents(ctx, region) // the region denies an unknown agent_id in any case
	for i := range agents {
		if strings.HasPrefix(agents[i].AgentID, grant.AgentPrefix(name)) || (!isID && agents[i].Name == name) {
			ids = append(ids, agents[i].AgentID)
		}
	}
	return ids
}

// eraseLimitKey ends the month's key of the limits, so that the leader starts another.
func (opts *eraseOptions) eraseLimitKey(cmd *cobra.Command, region *client.Client, erasure operate.Erasure) error {
	if len(erasure.Attachments) > 1 {
		return usage.Errorf("nothing was erased, because one digest is the key of the limits: erase it by itself")
	}

	const preview = "This erases the key of the limits. The limits with `each` restart, so no call so far counts."
	if agreed, err := cli.Preview(cmd, opts.yes, "Erase it?", preview); !agreed {
		return err
	}
	return opts.SubmitAndShow(cmd, region, operate.Erase(erasure), "the limits restart with a new key")
}
