package approval

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// A standing approval is in the region, like that of a call, and the region checks each use. Its id is a keyed digest
// of the project and the rule, which the hook computes anew for each call. The file in the home grants nothing. It has
// the project's path for the list, and saves a request to the region before every other question.

const dirStanding = "standing"

// StandingIDDigits is the length of the short id of a standing approval.
const StandingIDDigits = 12

// StandingTimeout limits the use of a standing approval, so that time is left to ask a person instead.
const StandingTimeout = 3 * time.Second

// StandingApproval is a person's approval of all calls in one project that only one rule asks about.
type StandingApproval struct {
	ID      string `json:"id"`
	Rule    string `json:"rule"`
	Message string `json:"-"`       // of the rule
	Project string `json:"project"` // in a list, "" if the project or the rule has changed or is not known
	AgentID string `json:"agent_id,omitempty"`
	Granted int64  `json:"granted,omitempty"` // index of the entry in the ledger

	ToolVersion string `json:"tool_version,omitempty"` // it is only for this [Request.ToolVersion]

	Match effect.Match `json:"-"` // of the rule
}

// NewStanding describes the standing approval of a rule in a project, whose path must have no links. A tool with a
// declaration or a definition needs one of its own, for its [Request.ToolVersion]. With "", the approval is for
// all other tools.
func (m *Manager) NewStanding(rule, project, toolVersion string) (*StandingApproval, error) {
	policy, _ := m.settings.PolicyOrDefault()
	i := slices.IndexFunc(policy.Rules, func(r effect.Rule) bool { return r.Name == rule && r.Decision == effect.Ask })
	if i < 0 {
		return nil, fmt.Errorf("%.60q is not a pending approval or a rule that requires approval: "+
			"use the ID or rule name from the approval request", rule)
	}
	askRule := policy.Rules[i]
	if team := askRule.ApproverTeam(); team != "" {
		return nil, fmt.Errorf("rule %s requires a signature from team %s for each call: approve without --always",
			askRule.Name, team)
	}
	if askRule.NeedsApprovalEachTime() {
		return nil, fmt.Errorf("a standing approval for rule %s would cover any target that untrusted input supplies "+
			"later: approve without --always, or ask an operator to exempt the agent with `bizra agent teams`",
			askRule.Name)
	}
	if project == "" {
		return nil, errors.New("standing approvals apply to a project, but the call has no existing directory: " +
			"approve it without --always")
	}

	var stat unix.Stat_t // its inode changes if another folder is moved to the path
	if project != settings.RealProject(project) || unix.Lstat(project, &stat) != nil {
		return nil, errors.New("the project directory was moved or deleted")
	}

	scope := homefile.Marshal([]any{[]byte(project), stat.Ino, constitution.RuleDigest(&askRule), toolVersion})
	return &StandingApproval{
		ID:          m.settings.KeyedDigest("standing", string(scope)),
		Rule:        askRule.Name,
		Message:     askRule.Message,
		Match:       askRule.Match,
		Project:     project,
		ToolVersion: toolVersion,
	}, nil
}

// StandingPath returns the path of the file for an agent's standing approval.
func (m *Manager) StandingPath(id, agentID string) string {
	return m.settings.Path(dirStanding, id+"-"+homefile.KeyOf(agentID)+".json")
}

// ApproveStanding calls sign with a grant for each agent that this machine has used, and stores that the region has
// accepted it.
func (m *Manager) ApproveStanding(
	standing *StandingApproval, sign func(client.Grant) (approver string, err error),
) (failed error) {
	keys := m.settings.Glob(settings.DirKeys, m.settings.Config.Name+".*.key")
	if len(keys) == 0 {
		return errors.New("no agent on this machine has made a call yet: try again after the first call")
	}

	for _, key := range keys {
		agentID := strings.TrimSuffix(filepath.Base(key), ".key")
		_, err := sign(client.Grant{AgentID: agentID, Call: standing.ID, Rule: standing.Rule})
		if err == nil {
			err = homefile.WriteJSON(m.StandingPath(standing.ID, agentID), standing, true)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("agent %.80q: %w", agentID, err))
		}
	}

	return failed
}

// StandingApprovals returns the standing approvals of this machine's agents. It asks the region, because an agent can
// hide a file.
func (m *Manager) StandingApprovals(ctx context.Context) ([]StandingApproval, error) {
	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()

	region := m.outbox.Connect()
	defer region.Close()

	all := []StandingApproval{}

	// The region lists agents in order, so those of this machine follow their common prefix.
	prefix := m.settings.Config.Name + "."
	for after := prefix; ; {
		next, err := region.Agents(ctx, after, 1)
		if err != nil {
			return nil, fmt.Errorf("failed to read standing approvals from the region: check `bizra status`, "+
				"then try again (%w)", err)
		}
		if len(next.Agents) == 0 || !strings.HasPrefix(next.Agents[0].AgentID, prefix) {
			return all, nil
		}

		after = next.Agents[0].AgentID
		list, err := region.Approvals(ctx, after)
		if err != nil {
			return nil, err
		}

		for _, signed := range list.Approvals {
			if signed.Rule != "" && signed.Spent == nil && next.Agents[0].Revoked == 0 {
				all = append(all, StandingApproval{
					ID:      signed.Call,
					Rule:    signed.Rule,
					Project: m.projectOfStanding(&signed),
					AgentID: after,
					Granted: signed.Granted,
				})
			}
		}
	}
}

// projectOfStanding returns the project in the file of a standing approval, if the approval is really for it.
func (m *Manager) projectOfStanding(signed *wire.Approval) string {
	var stored StandingApproval
	_, _ = homefile.ReadIfWhole(m.StandingPath(signed.Call, signed.AgentID), &stored) // the id shows whether it is right
	if s, err := m.NewStanding(signed.Rule, stored.Project, stored.ToolVersion); err != nil || s.ID != signed.Call {
		return ""
	}
	return stored.Project
}

// EndStanding ends a standing approval for all agents. Their keys sign, so no passphrase is needed. If the region does
// not answer, the hook no longer uses the approval, but the region still has it.
func (m *Manager) EndStanding(ctx context.Context, id string) (err error) {
	notFound := fmt.Errorf("standing approval %.70q not found: run `bizra approve --always` to list them", id)
	if len(id) < StandingIDDigits || strings.Trim(id, "0123456789abcdef") != "" {
		return notFound
	}

	for _, path := range m.settings.Glob(dirStanding, id+"*") {
		err = errors.Join(err, durable.RemoveIfExists(path))
	}

	all, listErr := m.StandingApprovals(ctx)
	all = slices.DeleteFunc(all, func(s StandingApproval) bool { return !strings.HasPrefix(s.ID, id) })
	if len(all) == 0 && listErr == nil {
		return notFound
	}

	for _, s := range all {
		err = errors.Join(err, m.endApproval(ctx, s.AgentID, s.ID))
	}

	if err = errors.Join(listErr, err); err != nil {
		return fmt.Errorf("the approval may still be active in the region, so run this command again: %w", err)
	}
	return nil
}
