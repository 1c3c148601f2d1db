package registry_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

const rulesWithExemptions = `
- {name: refunds, deny: {tool: refund, unless_who: ["team:finance", "owner:cfo", "agent:deploy", "agent:ada.codex"]}}
- {name: exports, deny: {tool: export, unless_who: "agent:ci-a*"}}
- {name: interns, deny: {tool: mail, who: "team:interns"}}
- {name: contracts, ask: {tool: sign}, by: "team:legal"}
- {name: later, deny: {tool: fax, unless_who: "team:trial"}, audit: true}
`

func TestRuleExemption_NeedsCosigners(t *testing.T) {
	type proofData func(r *fsmrig.AccessRig) (name string, data map[string]any)

	registers := func(id, owner string, more ...any) proofData {
		return func(*fsmrig.AccessRig) (string, map[string]any) {
			fields := []any{"agent_id", id, "agent_type", "PAT", "public_key", fsmrig.HexKey("new"), "owner", owner}
			return action.AgentRegister, fsmrig.RegionData(append(fields, more...)...)
		}
	}
	invites := func(invite grant.Invite) proofData {
		invite.Key = fsmrig.PublicKey("line")
		return func(r *fsmrig.AccessRig) (string, map[string]any) {
			return action.AccessInvite, invite.Data(r.Fed.Document, "a")
		}
	}
	setsTeams := func(name string, teams ...any) proofData {
		return func(*fsmrig.AccessRig) (string, map[string]any) {
			return action.AgentTeams, fsmrig.RegionData("agent_id", name, "teams", append([]any{}, teams...))
		}
	}
	accepts := func(name string, teams ...string) proofData {
		return func(r *fsmrig.AccessRig) (string, map[string]any) {
			ref := r.GrantRef(name)
			ref.Teams = teams
			return action.AccessGrant, grant.Batch{Accept: []grant.Ref{ref}}.Data(r.Fed.Document, "a")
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
		"accept an owner's approver": {data: accepts("desk.approver"), rules: fsmrig.OwnerApproverRule, trusted: true},
		"accept another":             {data: accepts("desk.approver", "sales")},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.NewAccessRig(t, fsmrig.WithRules(rulesWithExemptions+c.rules), fsmtest.TwoOperators)
			r.JoinInstances("pod")
			r.InviteAndJoin(grant.Agent, "intern")
			r.InviteAndJoin(grant.Workstation, "desk")
			r.MustAccept(
				r.SetTeamsProof("intern", "interns"),
				r.SetTeamsProof(r.AgentByLabel("pod").ID, "interns"),
				r.InviteProof(grant.Invite{Name: "fay", Role: grant.Approver, Teams: []string{"legal"}}),
				r.JoinProof("fay", grant.Approver, "fay"),
			)
			signedBy := func(signers ...string) *pci.Envelope {
				name, data := c.data(r)
				return r.OperatorProofBy(name, data, signers...)
			}

			if !c.trusted {
				r.MustAccept(signedBy(fsmrig.FirstOperator))
				return
			}
			r.MustDenyWithoutEntry(signedBy(fsmrig.FirstOperator), grant.ReasonTrusted)
			r.MustDenyWithEntry(signedBy(fsmrig.FirstOperator, fsmrig.FirstOperator), "operators-too-few")
			r.MustAccept(signedBy(fsmrig.FirstOperator, "a-bob"))
		})
	}
}

func TestRuleExemption_CosignedTeamsAreBoundToKey(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(rulesWithExemptions), fsmtest.TwoOperators)
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "bot"))
	cosigned := func() *pci.Envelope {
		data := fsmrig.RegionData("agent_id", "bot", "teams", []any{"finance"}, "key", fsmrig.HexKey("bot"))
		return r.OperatorProofBy(action.AgentTeams, data, fsmrig.FirstOperator, "a-bob")
	}

	r.MustDeny(r.RefundProof("bot", 900), fsmrig.ReasonRuleDenies)
	r.MustAccept(cosigned())
	r.MustAccept(r.RefundProof("bot", 900))

	r.MustAccept(r.RevokeProof("bot"), r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("bot", fsmrig.HexKey("own"), "bot")))
	r.MustDenyWithEntry(cosigned(), grant.ReasonUnknown)
}

func TestRuleExemption_ExemptIDCannotSelfRegister(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(rulesWithExemptions), fsmtest.TwoOperators, fsmtest.OpenRegistration)
	r.MustDenyWithoutEntry(r.Fed.Agent("deploy", r.Now).Sign(action.SessionOpen, fsmrig.OpenData("s"), ""), "is exempt from a rule")
	r.MustAccept(r.Fed.Agent("other", r.Now).Sign(action.SessionOpen, fsmrig.OpenData("s"), ""))
}
