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

// The region stores a standing approval, and checks each use. Its ID is a keyed digest of the project and the rule,
// which is recomputed for each call. The file in the home directory grants nothing. It provides the project's path for
// listings, and lets a call without a standing approval skip a round trip to the region.

const dirStanding = "standing"

// StandingIDDigits is the length of the short ID of a standing approval.
const StandingIDDigits = 12

// StandingTimeout limits the time for using a standing approval, so that enough is left to prompt a person instead.
// Other brief requests to the region use it too.
const StandingTimeout = 3 * time.Second

// StandingApproval is a person's approval of all calls in one project for which one rule, and no other, requires
// approval.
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

var errStandingPayment = errors.New("a standing approval would cover payments of any amount: " +
	"approve without --always, or give the rule a condition such as `when: args.amount > 100`")

// NewStanding returns the standing approval that would cover a rule in a project, or an error if there can be none. It
// grants nothing. The project's path must have no symbolic links. A tool with a declaration or a definition needs its
// own approval, for its [Request.ToolVersion]. If toolVersion is "", the approval is for all other tools.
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
	onlyReads := slices.Equal(askRule.Match.Does, []effect.Verb{effect.Read})
	if slices.Equal(askRule.Match.What, []effect.Noun{effect.Money}) && !onlyReads {
		return nil, errStandingPayment
	}
	if project == "" {
		return nil, errors.New("standing approvals apply to a project, but the call has no existing directory: " +
			"approve it without --always")
	}

	// The ID covers the inode, so that it changes if another directory is moved to the same path.
	var stat unix.Stat_t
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

// ForgetStanding deletes the file of a standing approval that the region no longer has, so that no call tries it again.
func (m *Manager) ForgetStanding(id, agentID string) {
	_ = durable.RemoveIfExists(m.StandingPath(id, agentID)) // the next call tries again
}

// HasStanding reports whether this machine has the file of an agent's standing approval.
func (m *Manager) HasStanding(id, agentID string) bool {
	return !homefile.IsMissing(m.StandingPath(id, agentID))
}

// ApproveStanding calls sign to submit a grant for each agent that has a key on this machine. It writes the approval's
// file for each grant that succeeds, and returns the errors of the others.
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

// StandingApprovals returns the active standing approvals of this machine's agents. It reads them from the region,
// because an agent could hide a file.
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
			// Only a standing approval names a rule, and it is spent once it has been ended.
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

// projectOfStanding returns the project path from the file of a standing approval. It returns "" unless that path
// yields the approval's ID, because an agent could have edited the file.
func (m *Manager) projectOfStanding(signed *wire.Approval) string {
	var stored StandingApproval
	_, _ = homefile.ReadIfWhole(m.StandingPath(signed.Call, signed.AgentID), &stored) // verified below
	if s, err := m.NewStanding(signed.Rule, stored.Project, stored.ToolVersion); err != nil || s.ID != signed.Call {
		return ""
	}
	return stored.Project
}

// EndStanding ends, for all agents, the standing approvals whose IDs start with id. The agents' keys sign, so no
// passphrase is needed.
func (m *Manager) EndStanding(ctx context.Context, id string) (err error) {
	notFound := fmt.Errorf("standing approval %.70q not found: run `bizra approve --always` to list them", id)
	if len(id) < StandingIDDigits || strings.Trim(id, "0123456789abcdef") != "" {
		return notFound
	}

	// Delete the files first, so that this machine stops using the approval even if the region does not respond.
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
