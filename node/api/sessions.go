package api

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func (v view) toWireSession(s *fsm.SessionState) wire.Session {
	tip := func(t session.Tip) wire.Tip {
		return wire.Tip{Head: t.Hash.String(), State: t.State.String(), Index: t.Index}
	}
	shown := wire.Session{
		ID: s.ID, Region: v.Region(), Opener: s.Opener, Agents: append([]string{}, s.Agents...), Tips: []wire.Tip{},
		Last: tip(s.Last), Nodes: int64(s.Nodes), Opened: outcome.Time(s.OpenedMillis), //nolint:gosec // nodes are counted one by one
		NTU: s.NTU, Failed: s.Failed, Budget: s.Budget,
	}

	for _, t := range s.Tips {
		shown.Tips = append(shown.Tips, tip(t))
	}

	return shown
}

// getSession handles GET /v1/sessions/{id}. It returns a session's current state.
func getSession(v view, a args) (*wire.Session, error) {
	s, err := v.Session(a[idParam])
	if err != nil {
		return nil, v.explainMissingSession(a[idParam], err)
	}
	return new(v.toWireSession(s)), nil
}

func listSessions(v view, a args) (page wire.Sessions, err error) {
	list, err := v.Sessions(a[afterParam], a.limit()+1)
	page.Sessions, page.Next = paginate(list, a, v.toWireSession, func(last, _ *fsm.SessionState) string {
		return last.ID
	})
	return page, err
}

// toWireNode converts a session's step, which is a node of the session DAG.
func toWireNode(s *fsm.Step) wire.Node {
	n := wire.Node{
		Number:   s.Number,
		Head:     s.Hash.String(),
		Parents:  []string{},
		State:    s.Node.State.String(),
		Type:     s.Node.Type.String(),
		Reason:   s.Node.Reason,
		Data:     s.Node.Data.String(),
		Time:     outcome.Time(s.Node.TimeMillis),
		Index:    s.Index,
		NTU:      s.Node.NTU,
		Fate:     s.Node.Fate,
		Previous: string(s.Node.Previous),
	}

	for _, state := range s.Node.Via {
		n.Via = append(n.Via, state.String())
	}

	for _, p := range s.Node.Parents {
		n.Parents = append(n.Parents, p.String())
	}

	return n
}

// getSessionHistory handles GET /v1/sessions/{id}/history. It returns a page of a session's steps, oldest first.
func (s *Server) getSessionHistory(r *http.Request, a args) (*reply, error) {
	return s.withViewInSlot(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
		list, err := v.History(a[idParam], a.number(fromParam, 0), a.limit()+1)
		nodes, next := paginate(list, a, toWireNode, func(_, first *fsm.Step) *int64 { return &first.Number })
		for i := range nodes {
			// An agent wrote the reason, so only readers and that agent may see it.
			if nodes[i].Reason != "" && v.checkMayView(principalOf(r), nodes[i].Index) != nil {
				nodes[i].Reason = wire.ReasonWithheld
			}
		}

		page := wire.History{Session: a[idParam], Nodes: nodes, Next: next, FirstEntry: v.first}
		return jsonReply(page, v.explainMissingSession(a[idParam], err))
	})
}

// getSessionTrace handles GET /v1/sessions/{id}/trace. It returns a session's belief and token usage over time, without
// the tokens if the sender may not see that spending.
func (s *Server) getSessionTrace(r *http.Request, a args) (*reply, error) {
	return s.queryIndexWithView(r, func(ctx context.Context, v view, _ int64) (any, error) {
		before, err := v.entryByIndexOrDigest(cmp.Or(a[beforeParam], "0"))
		if err != nil {
			return nil, err
		}

		trace, err := s.cfg.CallIndex.Trace(ctx, a[idParam], before)
		if err != nil {
			return nil, err
		}

		// The totals include the steps of every agent that may take part in the session, so the sender must be allowed
		// to see the spending of all of them.
		state, err := v.Session(a[idParam])
		if err != nil || !v.maySeeSpending(principalOf(r), append([]string{state.Opener}, state.Agents...)...) {
			withholdTokens(trace)
		}
		return trace, nil
	})
}

func withholdTokens(trace *wire.Trace) {
	trace.TokensWithheld = true
	trace.Before.Tokens = 0
	trace.Total.Tokens = 0
	for i := range trace.Curve {
		trace.Curve[i].Tokens = 0
	}
}

func toWireAgent(a *registry.Agent) wire.Agent {
	return wire.Agent{
		AgentID:        a.ID,
		AgentType:      a.Type,
		Owner:          a.Owner,
		Name:           a.Name,
		Teams:          a.Teams,
		PublicKey:      hexOf(a.PublicKey),
		Approver:       a.Approver,
		Attended:       a.Attended,
		SelfRegistered: a.SelfRegistered,
		Added:          a.IsAdded(),
		Registered:     outcome.Time(a.RegisteredMillis),
		Inactive:       !a.ActiveAt(time.Now().UnixMilli()),
		Revoked:        outcome.Time(a.RevokedMillis),
	}
}

func getAgent(v view, a args) (*wire.AgentRecord, error) { return v.agentRecord(a[idParam]) }

// agentRecord returns an agent's registration, its conduct, and the proof numbering of its machines.
func (v view) agentRecord(id string) (*wire.AgentRecord, error) {
	a, err1 := v.Registry().Agent(id)
	c, err2 := v.Accounting().Conduct(id, time.Now().UnixMilli())
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	r := &wire.AgentRecord{
		Agent:       toWireAgent(a),
		Conduct:     *c,
		LogTime:     outcome.Time(v.LogTimeMillis()),
		AheadMillis: v.AheadMillis(),
	}

	// Convert log time to wall-clock time.
	if r.Until != 0 {
		r.Until = outcome.Time(v.ClockAt(int64(r.Until)))
	}

	machines, err := v.Accounting().Numberings(id, wire.MachinesMax)
	r.Machines = machines
	return r, err
}

func listAgentLimits(v view, a args) (page wire.AgentLimits, err error) {
	agent, err := v.Registry().Agent(a[idParam])
	if err == nil {
		page.Limits, err = v.Accounting().Limits(agent, v.Policy().Rules, time.Now().UnixMilli())
	}
	return page, err
}

func listAgents(v view, a args) (page wire.Agents, err error) {
	list, err := v.Registry().Agents(a[afterParam], a.limit()+1)
	page.Agents, page.Next = paginate(list, a, toWireAgent, func(last, _ *registry.Agent) string { return last.ID })
	return page, err
}

// listAgentApprovals handles GET /v1/agents/{id}/approvals. It lists the approvals of an agent's calls.
func listAgentApprovals(v view, a args) (wire.Approvals, error) {
	list, err := v.Approvals().List(a[idParam])
	shown := make([]wire.Approval, len(list))
	for i, p := range list {
		shown[i] = wire.Approval{
			Call:     hexOf(p.Call),
			AgentID:  p.AgentID,
			Approver: p.Approver,
			Rule:     p.Rule,
			Effects:  p.Effects,
			Until:    outcome.Time(p.UntilMillis),
			Once:     p.Once,
			Granted:  p.Granted,
		}
		if p.Spent != 0 {
			shown[i].Spent = &p.Spent
		}
	}

	return wire.Approvals{Approvals: shown}, err
}
