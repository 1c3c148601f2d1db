package modelcall

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/sdk/go/client"
)

// A request may leave if the limits cover it together with three sums:
//
//   - What this home has recorded. A new record adds to the sums of its session and its day, and
//     these stay when the record is submitted. So no sum depends on whether the region has a record yet.
//   - What the owner's other agents have spent today, as the region said last.
//   - The reservations of requests under way.

const (
	fileSpending     = "spending.json"
	spendingInterval = 10 * time.Second // interval at which the region's sums are read while models are called
	spendingTimeout  = 3 * time.Second  // for which a request waits for them

	// ruleSpendingUnknown takes the place of a limit's name if a request is denied for lack of these sums.
	ruleSpendingUnknown = "spending-unknown"
)

// reservations has the amounts of the requests under way, by the id of their records.
type reservations struct {
	mu   sync.Mutex // taken after the store's
	open map[string]reservation

	asked   atomic.Bool  // for a reservation, since followSpending last looked
	triedOn atomic.Value // the day on which a request last waited for the region's sums
}

type reservation struct {
	session string
	amount  budget.Amount
	lostOn  string // day on which its response could not be recorded
}

// release ends a reservation, because the request did not leave or because the outbox has its response.
func (rs *reservations) release(id string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	delete(rs.open, id)
}

// settle follows each response. If the outbox did not take it, so that its reservation is still open, what it used
// counts until the day ends.
func (rs *reservations) settle(id string, used budget.Amount) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r, ok := rs.open[id]; ok {
		rs.open[id] = reservation{session: r.session, amount: used, lostOn: store.DayOf(store.FormatTime(time.Now()))}
	}
}

// limitError is the refusal of a request by a limit.
type limitError struct{ limit, reason string }

func (e *limitError) Error() string { return e.reason }

// reserve reserves what a call can use. If the limits do not cover the call, the error is a [*limitError].
// The caller must release or settle the reservation.
func (m *Meter) reserve(id string, request *Request, limits budget.Limits) error {
	if limits == (budget.Limits{}) {
		return nil
	}

	m.reservations.asked.Store(true)
	var region regionSums
	if _, err := homefile.ReadIfWhole(m.home.Path(fileSpending), &region); err != nil {
		return err
	}

	// No response can move from its reservation to the sums during a transaction.
	var overLimit error
	err := m.home.Store.View(func(tx *store.Tx) {
		now := time.Now()
		today := store.DayOf(store.FormatTime(now))
		used := budget.Limits{Session: tx.Turn(request.Session).Spent, Day: region.ownerTotal(tx.SpentOn(today), today)}
		overLimit = m.reservations.add(id, request, limits, used, now)
	})
	if err != nil {
		m.reservations.release(id)
		return err
	}
	return overLimit
}

// add reserves what a request can use, or returns a [*limitError].
func (rs *reservations) add(id string, request *Request, limits, used budget.Limits, now time.Time) error {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	needs := request.maxUsage()
	held := rs.sumReserved(request.Session, store.DayOf(store.FormatTime(now)))
	if err := request.checkLimits(limits, used, held, needs, now); err != nil {
		return err
	}
	rs.open[id] = reservation{session: request.Session, amount: needs}
	return nil
}

// sumReserved returns the sums of the reservations, in a session and in all. It forgets the lost responses of earlier
// days.
func (rs *reservations) sumReserved(session, today string) (sums budget.Limits) {
	for id, reserved := range rs.open {
		if reserved.lostOn != "" && reserved.lostOn != today {
			delete(rs.open, id)
			continue
		}

		sums.Day = sums.Day.Plus(reserved.amount)
		if reserved.session == session {
			sums.Session = sums.Session.Plus(reserved.amount)
		}
	}
	return sums
}

// checkLimits returns a [*limitError] for the first limit that does not cover what a call needs, or nil.
func (r *Request) checkLimits(limits, used, held budget.Limits, needs budget.Amount, now time.Time) error {
	for _, limit := range settings.AllLimits() {
		most := limit.In(limits)
		if most == 0 { // it is not set
			continue
		}

		// Only a model on this machine counts as free without a price.
		if limit.OfCost && r.Price == nil && r.Tier != models.Edge {
			reason := fmt.Sprintf("The constitution sets the spending limit %s, "+
				"but the price of model %s on backend %s is unknown. Add the price to models.yaml.",
				limit.Name, r.Model, r.Backend)
			return &limitError{limit.Name, reason}
		}

		needed := limit.Part(needs)
		if needed == 0 || limit.In(used)+limit.In(held)+needed <= most {
			continue
		}

		advice := "Start a new session to reset the total."
		if needed > most {
			advice = "Send a smaller request, or set max_tokens to shorten the response."
		} else if limit.PerDay {
			tomorrow := now.UTC().AddDate(0, 0, 1).Format(time.DateOnly)
			advice = "The daily total resets at " + tomorrow + " 00:00 UTC."
		}

		problem := fmt.Sprintf("The constitution's spending limit %s is %s, and this request may use up to %s. ",
			limit.Name, limit.Format(most), limit.Format(needed))
		sums := fmt.Sprintf("So far, %s has been used and %s is reserved for requests in progress. ",
			limit.Format(limit.In(used)), limit.Format(limit.In(held)))
		return &limitError{limit.Name, problem + sums + advice}
	}
	return nil
}

// regionSums is what the region said last about the day of this home's owner.
type regionSums struct {
	// Region is "" if it knew no agent of this home, and so no owner.
	Region string        `json:"region,omitempty"`
	Day    string        `json:"day"`
	Own    budget.Amount `json:"own"`    // of this home's agents
	Others budget.Amount `json:"others"` // of the owner's other agents
}

// ownerTotal returns the owner's sum of today, given this home's own. The region's count of this home matters only if
// it is higher, for example because the outbox was deleted.
func (r *regionSums) ownerTotal(own budget.Amount, today string) budget.Amount {
	if r.Day != today {
		return own
	}
	return r.Others.Plus(maxAmount(own, r.Own))
}

func maxAmount(a, b budget.Amount) budget.Amount {
	return budget.Amount{Tokens: max(a.Tokens, b.Tokens), Cost: max(a.Cost, b.Cost)}
}

// ensureRegionSums reads the region's sums before a request, unless today's sums are known. Without a response, older
// ones will do, because a workstation works offline. But one that has just joined has no idea of its owner's spending.
func (m *Meter) ensureRegionSums(ctx context.Context, active *settings.Settings) error {
	rules, _ := active.PolicyOrDefault() // the review has reported an error
	if rules.Limits().Day == (budget.Amount{}) {
		return nil
	}

	var known regionSums
	if _, err := homefile.ReadIfWhole(active.Path(fileSpending), &known); err != nil {
		return err
	}

	hasSums := known.Region == rules.Region
	today := store.DayOf(store.FormatTime(time.Now()))
	if hasSums && (known.Day == today || m.reservations.triedOn.Load() == today) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, spendingTimeout)
	defer cancel()
	region := m.home.WithSettings(active).Outbox().Connect()
	defer region.Close()

	err := readSpending(ctx, active, region)
	m.reservations.triedOn.Store(today)
	if err != nil && !hasSums {
		return &limitError{ruleSpendingUnknown, "The constitution limits each owner's daily spending, " +
			"and this machine has not received the current total from the region yet. Try again later, " +
			"or run `bizra status` to check whether the region is responding."}
	}
	return nil
}

// FollowSpending reads what the owner's other agents have spent, until the context ends. A service runs it beside
// [govern.Governor.Drain].
func (m *Meter) FollowSpending(ctx context.Context) {
	region := m.home.Outbox().Connect()
	defer region.Close()

	m.followSpending(ctx, region, m.home.Outbox().RulesRefreshed())
}

// followSpending reads the region's sums while there is a limit for the day. While no model is called, it reads them
// only together with the constitution, so that an idle machine needs no further connection.
func (m *Meter) followSpending(ctx context.Context, region *client.Client, refreshed <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-refreshed:
		case <-time.After(spendingInterval):
			if !m.reservations.asked.Swap(false) {
				continue
			}
		}

		active, err := m.home.Settings.Current()
		if err != nil {
			continue
		}
		if rules, _ := active.PolicyOrDefault(); rules.Limits().Day != (budget.Amount{}) {
			_ = readSpending(ctx, active, region) // the last sums stay, and the submitter reports a region that is down
		}
	}
}

// readSpending stores the region's sums. If this home's agents have several owners, the one whose other agents have
// spent most counts.
func readSpending(ctx context.Context, active *settings.Settings, region *client.Client) error {
	page, err := region.Spending(ctx, active.AgentPrefix(), "", 0)
	if err != nil {
		return err
	}

	sums := regionSums{Day: store.DayOf(store.FormatTime(time.Now()))}
	if len(page.Owners) > 0 {
		rules, _ := active.PolicyOrDefault()
		sums.Region = rules.Region
	}

	for _, owner := range page.Owners {
		if len(owner.Days) == 0 {
			continue
		}

		// A later day counts as today, because the region's time can be ahead.
		latest := owner.Days[0]
		if store.DayOf(store.FormatTime(latest.Day.Time())) < sums.Day {
			continue
		}

		// An agent is of this home if its key is here.
		others := latest.Spent
		for _, agent := range owner.Agents {
			if agent.Last.Day == latest.Day && !homefile.IsMissing(active.KeyPath(agent.AgentID)) {
				sums.Own = sums.Own.Plus(agent.Last.Spent)
				others.Tokens = max(others.Tokens-agent.Last.Spent.Tokens, 0)
				others.Cost = max(others.Cost-agent.Last.Spent.Cost, 0)
			}
		}
		sums.Others = maxAmount(sums.Others, others)
	}
	return homefile.WriteJSON(active.Path(fileSpending), sums, false)
}
