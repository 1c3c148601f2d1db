package govern

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
)

// A request may leave if the limits cover it together with three sums:
//
//   - What this home has recorded. The write that adds a record to the outbox also adds to the sums of its session and its day, and
//     these stay when the record is submitted. So no sum depends on whether the region has a record yet.
//   - What the owner's other agents have spent today, as the region said last.
//   - The reservations of requests under way.

const (
	fileSpending  = "spending.json"
	spendingEvery = 10 * time.Second // interval at which the region's sums are read while models are called
)

// limit is one of the constitution's limits on spending.
type limit struct {
	name      string
	day, cost bool
}

func allLimits() []limit {
	return []limit{
		{"tokens_per_session", false, false},
		{"usd_per_session", false, true},
		{"tokens_per_day", true, false},
		{"usd_per_day", true, true},
	}
}

// part returns the part of an amount that l is about.
func (l limit) part(a budget.Amount) int64 {
	if l.cost {
		return a.Cost
	}
	return a.Tokens
}

// in returns the number for l among those for a session and a day.
func (l limit) in(all budget.Limits) int64 {
	if l.day {
		return l.part(all.Day)
	}
	return l.part(all.Session)
}

func (l limit) show(n int64) string {
	if l.cost {
		return "$" + strconv.FormatFloat(float64(n)/budget.Dollar, 'f', -1, 64)
	}
	return strconv.FormatInt(n, 10)
}

// ShowLimits returns the limits that are set, such as "usd_per_day $50".
func ShowLimits(limits budget.Limits) (shown []string) {
	for _, l := range allLimits() {
		if n := l.in(limits); n != 0 {
			shown = append(shown, l.name+" "+l.show(n))
		}
	}
	return shown
}

// LiftedLimits returns the names of the limits that next raises or removes.
func LiftedLimits(was, next budget.Limits) (names []string) {
	for _, l := range allLimits() {
		if l.in(was) != 0 && (l.in(next) == 0 || l.in(next) > l.in(was)) {
			names = append(names, l.name)
		}
	}
	return names
}

// limits returns the lower of the policy's limits and the signed ones.
func (p *Policy) limits() budget.Limits {
	if p.signed == nil {
		return p.Spending
	}

	lower := func(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) } // 0 is no limit
	least := func(a, b budget.Amount) budget.Amount {
		return budget.Amount{Tokens: lower(a.Tokens, b.Tokens), Cost: lower(a.Cost, b.Cost)}
	}
	return budget.Limits{
		Session: least(p.Spending.Session, p.signed.Spending.Session),
		Day:     least(p.Spending.Day, p.signed.Spending.Day),
	}
}

// daySum is what was spent on a day of UTC.
type daySum struct {
	Day   string        `json:"day"` // in the form of [time.DateOnly]
	Spent budget.Amount `json:"spent"`
}

func dayOf(at string) string {
	day, _, _ := strings.Cut(at, "T")
	return day
}

func (s daySum) on(day string) budget.Amount {
	if s.Day != day {
		return budget.Amount{}
	}
	return s.Spent
}

// reservations has the amounts of the requests under way, by the id of their records.
type reservations struct {
	mu   sync.Mutex // taken after the journal's
	open map[string]reservation

	asked atomic.Bool // for a reservation, since followSpending last looked
}

type reservation struct {
	session string
	amount  budget.Amount
	lostOn  string // day on which its answer could not be recorded
	seq     uint64 // of its record; 0 before it has one. It no longer counts once the journal has that item.
}

// release ends a reservation, because the request did not leave or because the outbox has its answer.
func (rs *reservations) release(id string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	delete(rs.open, id)
}

// settle follows each answer. If the outbox did not take it, so that its reservation is still open, what it used counts
// until the day ends.
func (rs *reservations) settle(id string, used budget.Amount) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r, ok := rs.open[id]; ok {
		rs.open[id] = reservation{session: r.session, amount: used, lostOn: dayOf(timeText(time.Now()))}
	}
}

// limitError is the refusal of a request by a limit.
type limitError struct{ limit, reason string }

func (e *limitError) Error() string { return e.reason }

// most returns what a call can use. Its input may be cached or not, and either price may be the higher one.
func (m *ModelCall) most() budget.Amount {
	return higher(*spentBy(m.count(&ModelAnswer{InputTokens: m.InputMax, OutputTokens: m.OutputMax})),
		*spentBy(m.count(&ModelAnswer{CachedTokens: m.InputMax, OutputTokens: m.OutputMax})))
}

// withinLimits reserves for a call that the rules may allow. If it cannot, it records the refusal and returns false.
func (g *Governor) withinLimits(
	ctx context.Context, c *Call, t *ModelTicket, r *LogLine, limits budget.Limits,
) (d Decision, ok bool) {
	if r.Decision == effect.Deny || g.Config.Mode == Observe {
		return d, true
	}

	err := g.reserve(r.ID, t.call, limits)
	if err == nil {
		return d, true
	}

	d = unrecorded(err)
	r.Decision = effect.Deny
	if over, is := errors.AsType[*limitError](err); is {
		d.Reason, d.Rule, r.Rule, r.Message = over.reason, over.limit, over.limit, over.reason
		t.note.Data.Meta["log"] = map[string]string{"id": r.ID, "digest": g.LogDigest(r)} // the line has changed since the note was made
		step := t.note.suspended("a limit on spending does not cover a request", nil, map[string]any{
			"verdict": verdictWithheld,
			"rule":    over.limit,
		})
		err = g.putDenial(ctx, c, t.note, step, denial{}, itemWithheld)
	}

	r.Micros = time.Since(t.began).Microseconds()
	if err != nil {
		r.Error = format.Clip(err.Error(), errorMax)
	} else {
		d.Record = r.ID
	}

	g.log(r)
	_ = g.submitNow(ctx) // `bizra status` shows waiting items
	return d, false
}

// reserve reserves what a call can use. If the limits do not cover the call, the error is a [*limitError].
// The caller must release or settle the reservation.
func (g *Governor) reserve(id string, m *ModelCall, limits budget.Limits) error {
	if limits == (budget.Limits{}) {
		return nil
	}

	g.reservations.asked.Store(true)
	var region regionSums
	if _, err := readIfWhole(g.path(fileSpending), &region); err != nil {
		return err
	}

	needs := m.most()
	var refused error
	err := g.outbox.look(func(b *backlog) {
		now := time.Now()
		today := dayOf(timeText(now))
		var t turn
		t, refused = g.current(b, m.Session)
		if refused != nil {
			return
		}

		rs := g.reservations
		rs.mu.Lock()
		defer rs.mu.Unlock()

		used := budget.Limits{Session: t.Spent, Day: region.with(b.Day.on(today), today)}
		held := rs.held(m.Session, today, b.Seq)
		refused = m.refusal(limits, used, held, needs, now)
		if refused == nil {
			rs.open[id] = reservation{session: m.Session, amount: needs}
		}
	})

	return cmp.Or(err, refused)
}

// held returns the sums of the reservations that count, in a session and in all. seq is that of the journal's newest
// item.
func (rs *reservations) held(session, today string, seq uint64) (sums budget.Limits) {
	for id, r := range rs.open {
		switch {
		case r.lostOn != "" && r.lostOn != today:
			delete(rs.open, id)
		case r.seq == 0 || r.seq > seq:
			sums.Day = sums.Day.Plus(r.amount)
			if r.session == session {
				sums.Session = sums.Session.Plus(r.amount)
			}
		}
	}
	return sums
}

// refusal returns a [*limitError] for the first limit that does not cover what a call needs, or nil.
func (m *ModelCall) refusal(limits, used, held budget.Limits, needs budget.Amount, now time.Time) error {
	for _, l := range allLimits() {
		most := l.in(limits)
		if most != 0 && l.cost && m.Price == nil && m.Tier != TierEdge {
			return &limitError{
				l.name,
				fmt.Sprintf("The constitution has the limit %s, and the price of model %s at backend %s is not known. Add it to models.yaml.", l.name, m.Model, m.Backend),
			}
		}

		if most == 0 || l.part(needs) == 0 || l.in(used)+l.in(held)+l.part(needs) <= most {
			continue
		}

		ends := "A new session begins at 0."
		if l.day {
			ends = "The sum of the day begins again at " + now.UTC().AddDate(0, 0, 1).Format(time.DateOnly) + " 00:00 UTC."
		}
		if l.part(needs) > most {
			ends = "Send less, or ask for a shorter answer with max_tokens."
		}

		return &limitError{
			l.name,
			fmt.Sprintf("The constitution's limit %s is %s, and this request may need %s. So far %s is used, and %s is reserved for requests under way. %s",
				l.name, l.show(most), l.show(l.part(needs)), l.show(l.in(used)), l.show(l.in(held)), ends),
		}
	}
	return nil
}

// count adds what the steps of a new item have spent to the sum of its session, and makes the item replace its
// reservation.
func (g *Governor) count(t *turn, i *OutboxItem) {
	for _, s := range i.Steps {
		if s.spent != nil {
			i.Spent = i.Spent.Plus(*s.spent)
		}
	}

	t.Spent = t.Spent.Plus(i.Spent)
	rs := g.reservations
	rs.mu.Lock()
	defer rs.mu.Unlock()

	if r, ok := rs.open[i.Record]; ok {
		rs.open[i.Record] = reservation{session: r.session, amount: i.Spent, seq: i.Seq}
	}
}

// regionSums is what the region said last about the day of this home's owner.
type regionSums struct {
	Day    string        `json:"day"`
	Own    budget.Amount `json:"own"`    // of this home's agents
	Others budget.Amount `json:"others"` // of the owner's other agents
}

// with returns the owner's sum of today, given this home's own. The region's count of this home matters only if it is
// higher, for example because the outbox was deleted.
func (r *regionSums) with(own budget.Amount, today string) budget.Amount {
	if r.Day != today {
		return own
	}
	return r.Others.Plus(higher(own, r.Own))
}

func higher(a, b budget.Amount) budget.Amount {
	return budget.Amount{Tokens: max(a.Tokens, b.Tokens), Cost: max(a.Cost, b.Cost)}
}

// followSpending reads the region's sums while there is a limit for the day, until the context ends. While no model is
// called, it reads them only together with the constitution, so that an idle machine needs no further connection.
func (g *Governor) followSpending(ctx context.Context, region *client.Client, refreshed <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-refreshed:
		case <-time.After(spendingEvery):
			if !g.reservations.asked.Swap(false) {
				continue
			}
		}
		if now, err := g.snapshot(); err == nil {
			if judge, _ := now.liveJudge(); judge.limits.Day != (budget.Amount{}) {
				_ = now.readSpending(ctx, region) // the last sums stay, and the submitter reports a region that is down
			}
		}
	}
}

// readSpending stores the region's sums. If this home's agents have several owners, the one whose other agents have
// spent most counts.
func (g *Governor) readSpending(ctx context.Context, region *client.Client) error {
	page, err := region.Spending(ctx, g.Config.Name+".", "", 0)
	if err != nil {
		return err
	}

	sums := regionSums{Day: dayOf(timeText(time.Now()))}
	for _, o := range page.Owners {
		if len(o.Days) == 0 || dayOf(timeText(o.Days[0].Day.Time())) < sums.Day { // a later day counts, because log time can be ahead
			continue
		}

		others := o.Days[0].Spent
		for _, a := range o.Agents {
			if own := a.Last.Spent; a.Last.Day == o.Days[0].Day && !missing(g.path(dirKeys, a.AgentID+".key")) {
				sums.Own = sums.Own.Plus(own)
				others = budget.Amount{Tokens: max(others.Tokens-own.Tokens, 0), Cost: max(others.Cost-own.Cost, 0)}
			}
		}

		sums.Others = higher(sums.Others, others)
	}

	return writeJSON(g.path(fileSpending), sums, false)
}
