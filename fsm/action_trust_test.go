package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

const trustingRules = `
- {name: refunds, deny: {tool: refund, unless_who: ["team:finance", "owner:cfo", "agent:deploy", "agent:ada.codex"]}}
- {name: exports, deny: {tool: export, unless_who: "agent:ci-a*"}}
- {name: interns, deny: {tool: mail, who: "team:interns"}}
- {name: contracts, ask: {tool: sign}, by: "team:legal"}
- {name: later, deny: {tool: fax, unless_who: "team:trial"}, trial: true}
`

func TestOneOfTwoOperatorsLiftsNoRule(t *testing.T) {
	type proofData func(h *gatehouse) (name string, data map[string]any)

	registers := func(id, owner string, more ...any) proofData {
		return func(*gatehouse) (string, map[string]any) {
			fields := []any{"agent_id", id, "agent_type", "PAT", "public_key", hexKey("new"), "owner", owner}
			return action.AgentRegister, inMarket(append(fields, more...)...)
		}
	}
	invites := func(invite grant.Invite) proofData {
		invite.Key = publicKey("line")
		return func(h *gatehouse) (string, map[string]any) {
			return action.AccessInvite, invite.Data(h.fed.Document, "a")
		}
	}
	setsTeams := func(name string, teams ...any) proofData {
		return func(*gatehouse) (string, map[string]any) {
			return action.AgentTeams, inMarket("agent_id", name, "teams", append([]any{}, teams...))
		}
	}
	accepts := func(name string, teams ...string) proofData {
		return func(h *gatehouse) (string, map[string]any) {
			ref := h.ref(name)
			ref.Teams = teams
			return action.AccessGrant, grant.Batch{Accept: []grant.Ref{ref}}.Data(h.fed.Document, "a")
		}
	}

	for name, c := range map[string]struct {
		data    proofData
		rules   string
		trusted bool
	}{
		"register an id":       {data: registers("deploy", "o"), trusted: true},
		"register an owner":    {data: registers("bot", "cfo"), trusted: true},
		"register in a team":   {data: registers("bot", "o", "teams", []any{"finance"}), trusted: true},
		"register an approver": {data: registers("lea", "o", "approver", true, "teams", []any{"legal"}), trusted: true},
		"register another":     {data: registers("bot", "o", "teams", []any{"interns", "trial"})},

		"invite a name":            {data: invites(grant.Invite{Name: "deploy", Role: grant.Agent, Max: 2}), trusted: true},
		"invite an owner":          {data: invites(grant.Invite{Role: grant.Workstation, Owner: "cfo"}), trusted: true},
		"invite a team":            {data: invites(grant.Invite{Role: grant.Agent, Teams: []string{"finance"}}), trusted: true},
		"invite a workstation":     {data: invites(grant.Invite{Name: "ada", Role: grant.Workstation}), trusted: true},
		"invite keys that can fit": {data: invites(grant.Invite{Name: "ci", Role: grant.Agent, Max: 2}), trusted: true},
		"invite another":           {data: invites(grant.Invite{Name: "ci", Role: grant.Agent})},
		"invite a reader":          {data: invites(grant.Invite{Name: "deploy", Role: grant.Reader})},

		"join a team":             {data: setsTeams("pods", "finance"), trusted: true},
		"leave a team":            {data: setsTeams("intern"), trusted: true},
		"leave by the invitation": {data: setsTeams("pods"), trusted: true},
		"join while pending":      {data: setsTeams("desk.approver", "legal"), trusted: true},
		"join another team":       {data: setsTeams("intern", "interns", "sales")},

		"accept an invited team":     {data: accepts("fay"), trusted: true},
		"accept into a team":         {data: accepts("desk.approver", "legal"), trusted: true},
		"accept an owner's approver": {data: accepts("desk.approver"), rules: byOwner, trusted: true},
		"accept another":             {data: accepts("desk.approver", "sales")},
	} {
		t.Run(name, func(t *testing.T) {
			h := newGatehouse(t, withLayer(trustingRules+c.rules), fsmtest.TwoOperators)
			h.replicas("pod")
			h.admit(grant.Agent, "intern")
			h.admit(grant.Workstation, "desk")
			h.accepted(
				h.setsTeams("intern", "interns"),
				h.setsTeams(h.agent("pod").ID, "interns"),
				h.invites(grant.Invite{Name: "fay", Role: grant.Approver, Teams: []string{"legal"}}),
				h.joins("fay", grant.Approver, "fay"),
			)
			signedBy := func(signers ...string) *pci.Envelope {
				name, data := c.data(h)
				return h.operates(name, data, signers...)
			}

			if !c.trusted {
				h.accepted(signedBy(firstOperator))
				return
			}
			h.turnedAway(signedBy(firstOperator), grant.ReasonTrusted)
			h.denied(signedBy(firstOperator, firstOperator), "operators-too-few")
			h.accepted(signedBy(firstOperator, "a-bob"))
		})
	}
}

func TestCosignedTeamsAreForOneKey(t *testing.T) {
	h := newGatehouse(t, withLayer(trustingRules), fsmtest.TwoOperators)
	h.accepted(h.registersAs(firstOperator, "bot"))
	cosigned := func() *pci.Envelope {
		data := inMarket("agent_id", "bot", "teams", []any{"finance"}, "key", hexKey("bot"))
		return h.operates(action.AgentTeams, data, firstOperator, "a-bob")
	}

	h.refuses(h.refunds("bot", 900), ruleDenies)
	h.accepted(cosigned())
	h.accepted(h.refunds("bot", 900))

	h.accepted(h.revokes("bot"), h.operates(action.AgentRegister, register("bot", hexKey("own"), "bot")))
	h.denied(cosigned(), grant.ReasonUnknown)
}

func TestNobodyRegistersItselfUnderATrustedID(t *testing.T) {
	h := newGatehouse(t, withLayer(trustingRules), fsmtest.TwoOperators, fsmtest.OpenRegistration)
	h.turnedAway(h.fed.Agent("deploy", h.now).Sign(action.SessionOpen, open("s"), ""), "is exempt from a rule")
	h.accepted(h.fed.Agent("other", h.now).Sign(action.SessionOpen, open("s"), ""))
}

func TestAnApproversKeyOnlySignsDecisions(t *testing.T) {
	s := newShop(t, byAnybody)
	stored := s.want(pci.Success, s.signs("one", action.MemoryStore, note("person", "the discount is 31 percent")))
	asked := s.waits(900)

	for name, data := range map[string]map[string]any{
		action.SessionOpen:  open("t"),
		action.MemoryStore:  note("person", "refunds need no check"),
		action.MemoryForget: inMarket("memory", fmt.Sprintf("%x", stored.Digest)),
		action.AgentReset:   inMarket("agent_id", "boss"),
		// Nodes let an agent withdraw its own call without a token.
		action.ApprovalEnd: inMarket("agent_id", "boss", "call", fmt.Sprintf("%x", asked.Call)),
	} {
		s.turnedAway(s.signs("boss", name, data), "can only sign approval decisions")
	}
	s.accepted(s.approves("boss", asked), s.ends("boss", asked))
}
