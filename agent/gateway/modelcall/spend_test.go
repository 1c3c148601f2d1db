package modelcall

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func dailyTokenLimit(n int64) budget.Limits { return budget.Limits{Day: budget.Amount{Tokens: n}} }

// setLimits gives a home the default rules with limits, as if they came from its region. Its records then wait in the
// outbox.
func setLimits(t *testing.T, m *Meter, limits budget.Limits) *Meter {
	t.Helper()
	p := settings.DefaultPolicy()
	p.Region, p.Budget.Limits = "eu", limits
	noError(t, homefile.WriteJSON(m.home.Path(settings.FilePolicy), p, false))

	sums := regionSums{Region: p.Region, Day: store.DayOf(store.FormatTime(time.Now()))}
	noError(t, homefile.WriteJSON(m.home.Path(fileSpending), sums, false))
	m.home.Outbox().Served.Store(true)
	return m
}

func requestWithLimits(session string, input, output int64) *Request {
	return &Request{
		Agent:     "writer",
		Session:   session,
		API:       "chat",
		Model:     "m",
		Backend:   "b",
		Tier:      models.Local,
		Body:      []byte(`{}`),
		InputMax:  input,
		OutputMax: output,
	}
}

func mustReserve(t *testing.T, m *Meter, request *Request) *Ticket {
	t.Helper()
	ticket, d := m.Before(t.Context(), request)
	if ticket == nil {
		t.Fatalf("a request for %d + %d tokens is refused: %s", request.InputMax, request.OutputMax, d.Message())
	}
	return ticket
}

func useTokens(t *testing.T, m *Meter, session string, n int64) {
	t.Helper()
	noError(t, m.After(t.Context(), mustReserve(t, m, requestWithLimits(session, 0, 1)), Response{OutputTokens: n}))
}

func wantOverLimit(t *testing.T, m *Meter, request *Request, messageParts ...string) {
	t.Helper()
	ticket, d := m.Before(t.Context(), request)
	if ticket != nil || d.Verdict != effect.Deny || d.Record == "" || slices.ContainsFunc(messageParts, func(s string) bool { return !strings.Contains(d.Message(), s) }) {
		t.Fatalf("a request for %d + %d tokens gets %+v, want a recorded refusal that says %q",
			request.InputMax, request.OutputMax, d, messageParts)
	}
}

// canReserve reports whether the limits cover some tokens, without recording anything.
func canReserve(m *Meter, limits budget.Limits, tokens int64) bool {
	defer m.reservations.release("probe")
	return m.reserve("probe", requestWithLimits("s", 0, tokens), limits) == nil
}

func wantRemaining(t *testing.T, m *Meter, limits budget.Limits, tokens int64, when string) {
	t.Helper()
	if !canReserve(m, limits, tokens) || canReserve(m, limits, tokens+1) {
		t.Errorf("%s, not exactly %d tokens are left: %v",
			when, tokens, m.reserve("probe", requestWithLimits("s", 0, 1<<30), limits))
	}
}

func TestSpending_ConcurrentRequestsCannotOverspend(t *testing.T) {
	limits := budget.Limits{Session: budget.Amount{Tokens: 1050}}
	m := setLimits(t, newMeter(t), limits)
	tickets := make(chan *Ticket, 50)
	var all sync.WaitGroup
	for range cap(tickets) {
		all.Go(func() {
			if ticket, _ := m.Before(t.Context(), requestWithLimits("s", 60, 40)); ticket != nil {
				tickets <- ticket
			}
		})
	}

	all.Wait()
	close(tickets)
	if len(tickets) != 10 {
		t.Fatalf("%d requests of 100 tokens began under a limit of 1,050", len(tickets))
	}

	wantOverLimit(t, m, requestWithLimits("s", 60, 40), "tokens_per_session is 1050", "may use up to 100", "0 has been used", "1000 is reserved", "Start a new session")
	for ticket := range tickets {
		noError(t, m.After(t.Context(), ticket, Response{InputTokens: 20, OutputTokens: 10}))
	}

	wantRemaining(t, m, limits, 750, "after the answers")
	mustReserve(t, m, requestWithLimits("another", 1000, 50))
}

// TestSpending_CountsResponseOnce looks at the sum while a response goes from its reservation to the outbox, and on
// through restarts.
func TestSpending_CountsResponseOnce(t *testing.T) {
	for _, limits := range []budget.Limits{dailyTokenLimit(100), {Session: budget.Amount{Tokens: 100}}} {
		synctest.Test(t, func(t *testing.T) {
			m := setLimits(t, newMeter(t), limits)
			ticket := mustReserve(t, m, requestWithLimits("s", 40, 10))
			wantRemaining(t, m, limits, 50, "while the request is under way")

			var appended atomic.Bool
			m.home.Store.Reached = func(point string) {
				if point == "committed" && !appended.Swap(true) {
					wantRemaining(t, m, limits, 70, "between the write and the release")
				}
			}

			noError(t, m.After(t.Context(), ticket, Response{InputTokens: 25, OutputTokens: 5}), m.governor.End(t.Context(), record.Session{
				Agent: "writer",
				ID:    "s",
			}))
			if !appended.Load() {
				t.Error("nothing was appended")
			}

			useTokens(t, m, "s", 10)
			wantRemaining(t, m, limits, 60, "in the next turn")
			mustReserve(t, m, requestWithLimits("s", 15, 5))
			m = setLimits(t, reopenMeter(t, m), limits)
			noError(t, Recover(t.Context(), m.home))
			wantRemaining(t, m, limits, 40, "after the service was killed during a request")
		})
	}
}

func TestSpending_CountsUnrecordedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := setLimits(t, newMeter(t), dailyTokenLimit(100))
		ticket := mustReserve(t, m, requestWithLimits("s", 40, 10))
		lock, err := durable.Lock(t.Context(), m.home.Path(store.FileLock), 0)
		noError(t, err)
		if err := m.After(t.Context(), ticket, Response{OutputTokens: 80}); err == nil {
			t.Fatal("an answer was recorded although the outbox is locked")
		}

		noError(t, lock.Close())
		wantRemaining(t, m, dailyTokenLimit(100), 20, "after an answer that the outbox did not take")
		<-time.After(24 * time.Hour)
		wantRemaining(t, m, dailyTokenLimit(100), 100, "on the next day")
	})
}

func TestSpending_ResetsAtMidnightUTC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it begins at 00:00 UTC
		m := setLimits(t, newMeter(t), dailyTokenLimit(100))
		useTokens(t, m, "s", 500) // more than its reservation and the limit
		<-time.After(24*time.Hour - time.Second)
		renamed := requestWithLimits("new", 0, 1)
		renamed.Agent = "new-name"
		wantOverLimit(t, m, renamed, "tokens_per_day is 100", "500 has been used", "2000-01-02 00:00 UTC")
		<-time.After(time.Second)
		useTokens(t, m, "s", 1)
		wantRemaining(t, m, dailyTokenLimit(100), 99, "on the next day")
	})
}

func TestSpending_EnforcesCostLimit(t *testing.T) {
	m := setLimits(t, newMeter(t), budget.Limits{Session: budget.Amount{Tokens: 20_000, Cost: 50_000}})
	priced := func(input, output int64) *Request {
		request := requestWithLimits("s", input, output)
		request.Price = &models.Price{Input: 3, Cached: 0.3, Output: 15}
		return request
	}

	wantOverLimit(t, m, requestWithLimits("s", 1, 1), "usd_per_session", "price of model m on backend b is unknown")
	for range 5 { // 50,000 cached tokens in all, and each turn costs 3,000 + 30 + 150
		noError(t, m.After(t.Context(), mustReserve(t, m, priced(10_010, 10)), Response{
			CachedTokens: 10_000,
			InputTokens:  10,
			OutputTokens: 10,
		}))
	}

	wantOverLimit(t, m, priced(0, 19_901), "tokens_per_session", "100 has been used")
	wantOverLimit(t, m, priced(10_000, 300), "usd_per_session is $0.05", "may use up to $0.0345", "$0.0159 has been used")
	noError(t, m.After(t.Context(), mustReserve(t, m, priced(1, 1)), Response{OutputTokens: 5000}))
	free := requestWithLimits("s", 1, 1)
	free.Tier = models.Edge
	mustReserve(t, m, free)
}

// TestSpending_GatewaysOfOneOwnerShareDailyLimit has two homes, whose agents register themselves and so have one owner.
func TestSpending_GatewaysOfOneOwnerShareDailyLimit(t *testing.T) {
	check.E2E(t)

	if left := time.Until(time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)); left < check.Patience {
		<-time.After(left) // the sums would begin again during the test
	}

	limits := dailyTokenLimit(1000)
	n, err := nodetest.Start(t.Context(), fsmtest.Lenient, func(d *federation.Document) { d.Constitution.Budget.Limits = limits })
	noError(t, err)
	defer func() { noError(t, n.Stop()) }()

	one, two := newMeter(t, n.URL), newMeter(t, n.URL)
	noError(t, two.home.Configure(func(c *settings.Config) { c.Name = "ada-desktop" }))
	c := one.home.Connect(client.Config{})
	defer c.Close()

	for i, m := range []*Meter{one, two} {
		_, err := m.home.Refresh(t.Context())
		noError(t, err)
		useTokens(t, m, "s", int64(100*(i+1)))
		wantOverLimit(t, m, requestWithLimits("s", 1000, 1))
		flushOutbox(t, m)
	}

	// As after joining, the home has no sums, and no service reads them.
	noError(t, os.Remove(two.home.Path(fileSpending)))
	wantOverLimit(t, two, requestWithLimits("s", 700, 1), "300")
	flushOutbox(t, two)

	wantRemaining(t, one, limits, 900, "before the region was asked")
	ctx, cancel := context.WithCancel(t.Context())
	var service sync.WaitGroup
	service.Go(func() { _ = one.governor.Drain(ctx, func(error) {}) })
	service.Go(func() { one.FollowSpending(ctx) })
	check.Eventually(t, check.Patience, "the service has read the sums", func() bool {
		return !canReserve(one, limits, 701)
	})
	cancel()
	service.Wait()
	wantRemaining(t, one, limits, 700, "with the other gateway's sum")
	noError(t, n.Down())
	useTokens(t, one, "s", 50)
	one = reopenMeter(t, one)
	wantRemaining(t, one, limits, 650, "after a restart while the region is down")
	noError(t, n.Up(t.Context()))
	flushOutbox(t, one)
	noError(t, readSpending(t.Context(), one.home.Settings, c))
	wantRemaining(t, one, limits, 650, "when the region has the record too")
	noError(t, os.Remove(one.home.Path(store.File)))
	wantRemaining(t, reopenMeter(t, one), limits, 650, "after the outbox was deleted")
}

func TestSpending_DailyLimitRequiresRegionTotals(t *testing.T) {
	m := setLimits(t, newMeter(t), dailyTokenLimit(1000))
	know := func(region string) {
		noError(t, homefile.WriteJSON(m.home.Path(fileSpending), regionSums{Region: region, Day: "2020-01-01"}, false))
	}

	know("local")
	wantOverLimit(t, m, requestWithLimits("s", 0, 1), "has not received the current total")
	know("eu")
	mustReserve(t, m, requestWithLimits("s", 0, 1))
}

// TestFollowSpending_DoesNotPollWhileIdle counts the requests for the region's sums.
func TestFollowSpending_DoesNotPollWhileIdle(t *testing.T) {
	m := setLimits(t, newMeter(t), dailyTokenLimit(1000))
	synctest.Test(t, func(t *testing.T) {
		var requests requestCounter
		c, err := client.New(client.Config{
			URLs:       []string{"http://region"},
			HTTPClient: &http.Client{Transport: &requests},
			RetriesMax: -1,
		})

		noError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		refreshed := make(chan struct{}, 1)
		go m.followSpending(ctx, c, refreshed)
		for _, step := range []struct {
			when string
			do   func()
			want int64
		}{
			{"while idle", func() {}, 0},
			{"after a reading of the constitution", func() { refreshed <- struct{}{} }, 1},
			{"after a model call", func() { noError(t, m.reserve("r", requestWithLimits("s", 0, 1), dailyTokenLimit(1000))) }, 1},
		} {
			step.do()
			<-time.After(5 * spendingInterval)
			if got := requests.Swap(0); got != step.want {
				t.Errorf("%s: %d requests, want %d", step.when, got, step.want)
			}
		}
	})
}

type requestCounter struct{ atomic.Int64 }

func (c *requestCounter) RoundTrip(*http.Request) (*http.Response, error) {
	c.Add(1)
	return nil, os.ErrClosed
}
