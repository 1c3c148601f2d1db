package api

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const agentsParam = "agents"

func (s *Server) spendingRoute() route {
	return get(auth.Agent, "/v1/spending",
		"List daily model spending and limits by owner; an agent sees only its own owner",
		wire.Spending{}, s.listSpending,
		param{
			in:   inQuery,
			name: agentsParam,
			description: "Only the owners of the first 1,000 agents with this ID prefix, on a single page, " +
				"with totals for those agents",
		},
		afterCursor(), pageLimit(), consistency()).showingEntries()
}

// listSpending handles GET /v1/spending. It lists daily model spending by owner. An agent sees only its own owner.
func (s *Server) listSpending(r *http.Request, a args) (*reply, error) {
	return s.withViewInSlot(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
		ownerFilter, err := v.visibleOwner(principalOf(r))
		if err != nil {
			return nil, err
		}

		d, err := v.Document()
		if err != nil {
			return nil, err
		}

		page := wire.Spending{Limits: d.Constitution.Budget.Limits}
		switch {
		case a[agentsParam] != "":
			page.Owners, err = v.spendingOfAgents(a[agentsParam], ownerFilter)
		case ownerFilter != "":
			var own accounting.OwnerSpending
			own, err = v.Accounting().OwnerSpending(ownerFilter)
			page.Owners = []wire.OwnerSpending{toWireOwnerSpending(&own)}
		default:
			var list []accounting.OwnerSpending
			list, err = v.Accounting().Spending(a[afterParam], a.limit()+1)
			page.Owners, page.Next = paginate(list, a, toWireOwnerSpending,
				func(last, _ *accounting.OwnerSpending) string { return last.Owner })
		}

		return jsonReply(page, err)
	})
}

// visibleOwner returns the only owner whose spending the sender may see, or "" if it may see all. It returns an error
// if the sender is neither a reader nor an active agent.
func (v view) visibleOwner(who *auth.Principal) (string, error) {
	if who.Has(auth.Reader) {
		return "", nil
	}
	if who.Key() != nil {
		if a, err := v.activeAgent(*who.Key()); err == nil {
			return a.Payer(), nil
		} else if !errors.Is(err, fsm.ErrNotFound) {
			return "", err
		}
	}

	return "", deniedError(who, "Only readers and an owner's agents can view that owner's spending. "+agentAuthAdvice)
}

// maySeeSpending reports whether the sender may see the spending of all the given agents. Every route must call it
// before returning a token count or a cost.
func (v view) maySeeSpending(who *auth.Principal, agentIDs ...string) bool {
	ownerFilter, err := v.visibleOwner(who)
	if err != nil {
		return false
	}
	if ownerFilter == "" {
		return true
	}

	for _, id := range agentIDs {
		agent, err := v.Registry().Agent(id)
		if err != nil || agent.Payer() != ownerFilter {
			return false
		}
	}
	return true
}

// spendingOfAgents returns the spending of the agents whose IDs have a prefix, grouped and sorted by owner. If
// ownerFilter is set, only that owner's agents are returned.
func (v view) spendingOfAgents(prefix, ownerFilter string) ([]wire.OwnerSpending, error) {
	agents, err := v.Registry().Agents(prefix, fsm.PageMax)
	if err != nil {
		return nil, err
	}

	// The list starts after the prefix, so it lacks an agent with exactly that ID.
	if first, err := v.Registry().Agent(prefix); err == nil {
		agents = append([]registry.Agent{*first}, agents...)
	}

	owners := []wire.OwnerSpending{}
	for _, a := range agents {
		otherPayer := ownerFilter != "" && a.Payer() != ownerFilter
		if !strings.HasPrefix(a.ID, prefix) || otherPayer {
			continue
		}

		at, listed := slices.BinarySearchFunc(owners, a.Payer(), func(o wire.OwnerSpending, name string) int {
			return strings.Compare(o.Owner, name)
		})
		if !listed {
			o, err := v.Accounting().OwnerSpending(a.Payer())
			if err != nil {
				return nil, err
			}
			owners = slices.Insert(owners, at, toWireOwnerSpending(&o))
		}

		s, err := v.Accounting().AgentSpending(a.ID)
		if err != nil {
			return nil, err
		}

		// If the agent's totals name another payer, the agent has spent nothing for this owner.
		if s.Payer == a.Payer() {
			shown := wire.AgentSpending{AgentID: a.ID, Last: toWireDaySpending(s.Day)}
			for _, session := range s.Sessions {
				shown.Sessions = append(shown.Sessions, wire.SessionSpending{
					Session: session.ID,
					Spent:   session.Amount,
				})
			}
			owners[at].Agents = append(owners[at].Agents, shown)
		}
	}

	return owners, nil
}

func toWireOwnerSpending(o *accounting.OwnerSpending) wire.OwnerSpending {
	shown := wire.OwnerSpending{Owner: o.Owner, Days: []wire.DaySpending{}}
	for _, d := range o.Days {
		shown.Days = append(shown.Days, toWireDaySpending(d))
	}
	return shown
}

func toWireDaySpending(d accounting.DaySpending) wire.DaySpending {
	return wire.DaySpending{Day: outcome.Time(d.StartMillis), Spent: d.Amount}
}
