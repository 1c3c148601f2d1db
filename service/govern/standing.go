package govern

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// A standing approval is in the region, like that of a call, and the region checks each use. Its id is a keyed digest
// of the project and the rule, which the hook computes anew for each call. The file in the home grants nothing. It has
// the project's path for the list, and saves a request to the region before every other question.

// StandingIDDigits is the length of the short id of a standing approval.
const StandingIDDigits = 12

const (
	standingWithin   = 3 * time.Second // to use one; the rest of [recordWithin] is for asking instead
	standingLooksMax = 20_000          // parts of paths to look up for one call; a call with more asks
)

// Standing is a person's approval of all calls in one project that only one rule asks about.
type Standing struct {
	ID      string `json:"id"`
	Rule    string `json:"rule"`
	Message string `json:"-"`       // of the rule
	Project string `json:"project"` // in a list, "" if the project or the rule has changed, or the home does not know them
	AgentID string `json:"agent_id,omitempty"`
	Granted int64  `json:"granted,omitempty"` // index of the entry in the ledger

	ToolVersion string `json:"tool_version,omitempty"` // it is only for this [ApprovalRequest.ToolVersion]

	rule effect.Rule
}

// realProject returns the project of a folder, after following links. It returns "" if the folder does not exist.
func realProject(folder string) string {
	target, err := filepath.EvalSymlinks(folder)
	if err != nil || !filepath.IsAbs(target) {
		return ""
	}
	return projectOf(target)
}

// WorkingProject returns the project of the working directory, or "".
func WorkingProject() string {
	dir, _ := os.Getwd() // realProject refuses ""
	return realProject(dir)
}

// NewStanding describes the standing approval of a rule in a project, whose path must have no links. A tool with a
// declaration or a definition needs one of its own, for its [ApprovalRequest.ToolVersion]. With "", the approval is for
// all other tools.
func (g *Governor) NewStanding(rule, project, toolVersion string) (*Standing, error) {
	p, _ := g.policyOrDefault()
	i := slices.IndexFunc(p.Rules, func(r effect.Rule) bool { return r.Name == rule && r.Decision == effect.Ask })
	if i < 0 {
		return nil, fmt.Errorf("%.60q is neither a waiting call nor a rule that asks: use the id or the rule's name from the question", rule)
	}
	if project == "" {
		return nil, errors.New("a standing approval is for a project, but the call names no folder that exists: approve it without --always")
	}

	var folder unix.Stat_t // its inode changes if another folder is moved to the path
	if project != realProject(project) || unix.Lstat(project, &folder) != nil {
		return nil, errors.New("the project's folder was moved or deleted")
	}

	r := p.Rules[i]
	return &Standing{
		ID: g.keyed("standing", string(marshal([]any{
			[]byte(project), folder.Ino, r.Name, r.Match, toolVersion,
		}))),
		ToolVersion: toolVersion, Rule: r.Name, Message: r.Message, Project: project, rule: r,
	}, nil
}

// standingOf describes the standing approval that a call needs.
func (g *Governor) standingOf(c *Call, j *Judgment) (*Standing, error) {
	return g.NewStanding(j.Rule, realProject(c.Folder), c.toolVersion())
}

func (g *Governor) standingPath(id, agentID string) string {
	return g.path(dirStanding, id+"-"+keyOf(agentID)+".json")
}

// ApproveStanding calls sign with a grant for each agent that this machine has used, and stores that the region has
// accepted it.
func (g *Governor) ApproveStanding(s *Standing, sign func(client.Grant) (approver string, err error)) (failed error) {
	keys := g.glob(dirKeys, g.Config.Name+".*.key")
	if len(keys) == 0 {
		return errors.New("no agent of this machine has made a call yet: repeat this after the first one")
	}

	for _, key := range keys {
		agentID := strings.TrimSuffix(filepath.Base(key), ".key")
		_, err := sign(client.Grant{AgentID: agentID, Call: s.ID, Rule: s.Rule})
		if err == nil {
			err = writeJSON(g.standingPath(s.ID, agentID), s, true)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("for the agent %.80q: %w", agentID, err))
		}
	}

	return failed
}

// StandingApprovals returns the standing approvals of this machine's agents. It asks the region, because an agent can
// hide a file.
func (g *Governor) StandingApprovals(ctx context.Context) ([]Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, spendWithin)
	defer cancel()

	region := g.newSubmitter(true).region
	defer region.Close()

	all := []Standing{}
	prefix := g.Config.Name + "."
	for after := prefix; ; {
		next, err := region.Agents(ctx, after, 1)
		if err != nil {
			return nil, fmt.Errorf("read the standing approvals from the region: see `bizra status`, then try again (%w)", err)
		}
		if len(next.Agents) == 0 || !strings.HasPrefix(next.Agents[0].AgentID, prefix) {
			return all, nil
		}

		after = next.Agents[0].AgentID
		list, err := region.Approvals(ctx, after)
		if err != nil {
			return nil, err
		}

		for _, a := range list.Approvals {
			if a.Rule != "" && a.Spent == nil && next.Agents[0].Revoked == 0 {
				all = append(all, Standing{
					ID:      a.Call,
					Rule:    a.Rule,
					Project: g.projectOfStanding(&a),
					AgentID: after,
					Granted: a.Granted,
				})
			}
		}
	}
}

// projectOfStanding returns the project in the file of a standing approval, if the approval is really for it.
func (g *Governor) projectOfStanding(a *client.Approval) string {
	var stored Standing
	_, _ = readIfWhole(g.standingPath(a.Call, a.AgentID), &stored) // the id shows whether it is right
	if s, err := g.NewStanding(a.Rule, stored.Project, stored.ToolVersion); err != nil || s.ID != a.Call {
		return ""
	}
	return stored.Project
}

// EndStanding ends a standing approval for all agents. Their keys sign, so no passphrase is needed. If the region does
// not answer, the hook no longer uses the approval, but the region still has it.
func (g *Governor) EndStanding(ctx context.Context, id string) (err error) {
	unknown := fmt.Errorf("no standing approval has the id %.70q: `bizra approvals --always` lists them", id)
	if len(id) < StandingIDDigits || strings.Trim(id, "0123456789abcdef") != "" {
		return unknown
	}

	for _, path := range g.glob(dirStanding, id+"*") {
		err = errors.Join(err, durable.RemoveIfExists(path))
	}

	all, unread := g.StandingApprovals(ctx)
	all = slices.DeleteFunc(all, func(s Standing) bool { return !strings.HasPrefix(s.ID, id) })
	if len(all) == 0 && unread == nil {
		return unknown
	}

	for _, s := range all {
		err = errors.Join(err, g.endApproval(ctx, s.AgentID, s.ID))
	}

	if err = errors.Join(unread, err); err != nil {
		return fmt.Errorf("the approval may not have ended in the region, so repeat this command: %w", err)
	}
	return nil
}

// covers reports whether a standing approval is for a call: no other rule matches it, and it stays in the project.
// The call may name files of other projects only if the rule is about such files.
func (g *Governor) covers(s *Standing, c *Call) bool {
	p, _ := g.policyOrDefault()
	judge := NewJudge(p)
	live := liveCall(c, g.Dir)
	live.FalseAlarm = g.falseAlarmsOf(c)
	for j := judge; j != nil; j = j.floor {
		j.rules = slices.DeleteFunc(slices.Clone(j.rules), func(r effect.Rule) bool {
			return r.Name == s.Rule && r.Decision == effect.Ask && sameMatch(r.Match, s.rule.Match)
		})
	}
	stays := true
	looks := 0
	unplaced := judge.guard.Visit(live, func(path string, runs bool) {
		looks += strings.Count(path, "/")
		if !stays || runs || looks > standingLooksMax {
			stays = stays && looks <= standingLooksMax && realProject(path) == s.Project
		} else if !slices.Contains(s.rule.Match.Where, effect.InHome) {
			for missing(path) && path != filepath.Dir(path) {
				path = filepath.Dir(path)
			}
			other := realProject(path)
			stays = other == s.Project || other == homeFolder() || missing(other+"/.git")
		}
	})

	// An effect in the home or the system is outside by its nature, and the person has approved a rule that says so.
	unplaced = slices.DeleteFunc(unplaced, func(e effect.Effect) bool {
		isOutside := e.Where == effect.InHome || e.Where == effect.InSystem || e.Where == effect.InCache
		return isOutside && slices.Contains(s.rule.Match.Where, e.Where)
	})
	if effect.Decide([]effect.Rule{s.rule}, unplaced).Verdict != effect.Allow {
		return false
	}

	return stays && judge.Judge(live).Decision == effect.Allow
}

// useStanding reports whether the region has accepted a call under a standing approval. If not, a person is asked as
// usual.
func (g *Governor) useStanding(ctx context.Context, c *Call, j *Judgment, r *LogLine, n *runningCall) bool {
	s, err := g.standingOf(c, j)
	if err != nil || missing(g.standingPath(s.ID, n.Agent)) || !g.covers(s, c) {
		return false
	}
	if g.hasApproval(c, j, r) {
		return false // its own approval comes first, so that none is left over
	}

	i, err := g.submitApproved(ctx, standingWithin, n, s.ID)
	if err != nil || len(i.Proofs) != 1 {
		return false
	}

	p := i.Proofs[0]
	if strings.HasPrefix(p.reason, "approval-") && p.reason != "approval-differs" {
		_ = durable.RemoveIfExists(g.standingPath(s.ID, n.Agent)) // otherwise the next call tries again
	}
	if p.Name != pci.Success.String() || p.approval != client.ApprovalStanding {
		return false
	}

	n.use(s.ID, i.Session, *g.newRequest(c, j, r))
	r.Proofs = i.Proofs
	r.Approval = s.ID
	r.Approver = p.approver
	r.ApprovedBy = g.Config.Person
	r.Standing = true
	return true
}

// standingHint returns a sentence for a question, if a standing approval could have prevented it. waiting is the call's
// id, if it waits.
func (g *Governor) standingHint(c *Call, j *Judgment, waiting string) string {
	s, err := g.standingOf(c, j)
	if err != nil || !g.Protected() || s.ToolVersion != "" && waiting == "" || !missing(g.standingPath(s.ID, g.AgentID(c.Agent))) || !g.covers(s, c) {
		return ""
	}
	if s.ToolVersion != "" {
		return fmt.Sprintf(" To allow such calls of this tool always in this project, a person can run `bizra approve --always %s`.", waiting)
	}
	return fmt.Sprintf(" To allow such calls always in this project, a person can run `bizra approve --always %s` in it.", s.Rule)
}
