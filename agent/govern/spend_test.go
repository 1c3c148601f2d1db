package govern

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
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func tokensADay(n int64) budget.Limits { return budget.Limits{Day: budget.Amount{Tokens: n}} }

// setLimits gives a home the default rules with limits, as if they came from its region. Its records then wait in the
// outbox.
func setLimits(t *testing.T, h *Governor, limits budget.Limits) *Governor {
	t.Helper()
	p := settings.DefaultPolicy()
	p.Region, p.Budget.Limits = "eu", limits
	succeed(t, homefile.WriteJSON(h.Path(settings.FilePolicy), p, false))
	h.Outbox().Served.Store(true)
	return h
}

func callWithin(session string, input, output int64) *ModelCall {
	return &ModelCall{
		Agent:     "writer",
		Session:   session,
		API:       "chat",
		Model:     "m",
		Backend:   "b",
		Tier:      TierLocal,
		Request:   []byte(`{}`),
		InputMax:  input,
		OutputMax: output,
	}
}

func mustReserve(t *testing.T, h *Governor, m *ModelCall) *ModelTicket {
	t.Helper()
	ticket, d := h.BeforeModel(t.Context(), m)
	if ticket == nil {
		t.Fatalf("a request for %d + %d tokens is refused: %s", m.InputMax, m.OutputMax, d.Message())
	}
	return ticket
}

func useTokens(t *testing.T, h *Governor, session string, n int64) {
	t.Helper()
	succeed(t, h.AfterModel(t.Context(), mustReserve(t, h, callWithin(session, 0, 1)), ModelAnswer{OutputTokens: n}))
}

func wantOverLimit(t *testing.T, h *Governor, m *ModelCall, says ...string) {
	t.Helper()
	ticket, d := h.BeforeModel(t.Context(), m)
	if ticket != nil || d.Verdict != effect.Deny || d.Record == "" || slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(d.Message(), s) }) {
		t.Fatalf("a request for %d + %d tokens gets %+v, want a recorded refusal that says %q",
			m.InputMax, m.OutputMax, d, says)
	}
}

// covers reports whether the limits cover some tokens, without recording anything.
func covers(h *Governor, limits budget.Limits, tokens int64) bool {
	defer h.reservations.release("probe")
	return h.reserve("probe", callWithin("s", 0, tokens), limits) == nil
}

func wantLeft(t *testing.T, h *Governor, limits budget.Limits, tokens int64, when string) {
	t.Helper()
	if !covers(h, limits, tokens) || covers(h, limits, tokens+1) {
		t.Errorf("%s, not exactly %d tokens are left: %v",
			when, tokens, h.reserve("probe", callWithin("s", 0, 1<<30), limits))
	}
}

func TestFiftyRequestsAtOnceCannotOverspend(t *testing.T) {
	limits := budget.Limits{Session: budget.Amount{Tokens: 1050}}
	h := setLimits(t, newHome(t), limits)
	tickets := make(chan *ModelTicket, 50)
	var all sync.WaitGroup
	for range cap(tickets) {
		all.Go(func() {
			if ticket, _ := h.BeforeModel(t.Context(), callWithin("s", 60, 40)); ticket != nil {
				tickets <- ticket
			}
		})
	}

	all.Wait()
	close(tickets)
	if len(tickets) != 10 {
		t.Fatalf("%d requests of 100 tokens began under a limit of 1,050", len(tickets))
	}

	wantOverLimit(t, h, callWithin("s", 60, 40), "tokens_per_session is 1050", "may need 100", "0 is used", "1000 is reserved", "A new session")
	for ticket := range tickets {
		succeed(t, h.AfterModel(t.Context(), ticket, ModelAnswer{InputTokens: 20, OutputTokens: 10}))
	}

	wantLeft(t, h, limits, 750, "after the answers")
	mustReserve(t, h, callWithin("another", 1000, 50))
}

// TestAnAnswerCountsOnce looks at the sum while an answer goes from its reservation to the outbox, and on through
// restarts.
func TestAnAnswerCountsOnce(t *testing.T) {
	for _, limits := range []budget.Limits{tokensADay(100), {Session: budget.Amount{Tokens: 100}}} {
		synctest.Test(t, func(t *testing.T) {
			h := setLimits(t, newHome(t), limits)
			ticket := mustReserve(t, h, callWithin("s", 40, 10))
			wantLeft(t, h, limits, 50, "while the request is under way")

			var appended atomic.Bool
			h.Store.Reached = func(point string) {
				if point == "committed" && !appended.Swap(true) {
					wantLeft(t, h, limits, 70, "between the write and the release")
				}
			}

			succeed(t, h.AfterModel(t.Context(), ticket, ModelAnswer{InputTokens: 25, OutputTokens: 5}), h.End(t.Context(), Session{
				Agent: "writer",
				ID:    "s",
			}))
			if !appended.Load() {
				t.Error("nothing was appended")
			}

			useTokens(t, h, "s", 10)
			wantLeft(t, h, limits, 60, "in the next turn")
			mustReserve(t, h, callWithin("s", 15, 5))
			h = setLimits(t, reopen(t, h), limits)
			succeed(t, h.RecoverModelCalls(t.Context()))
			wantLeft(t, h, limits, 40, "after the service was killed during a request")
		})
	}
}

func TestAnUnrecordedAnswerStillCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := setLimits(t, newHome(t), tokensADay(100))
		ticket := mustReserve(t, h, callWithin("s", 40, 10))
		lock, err := durable.Lock(t.Context(), h.Path(store.FileLock), 0)
		succeed(t, err)
		if err := h.AfterModel(t.Context(), ticket, ModelAnswer{OutputTokens: 80}); err == nil {
			t.Fatal("an answer was recorded although the outbox is locked")
		}

		succeed(t, lock.Close())
		wantLeft(t, h, tokensADay(100), 20, "after an answer that the outbox did not take")
		<-time.After(24 * time.Hour)
		wantLeft(t, h, tokensADay(100), 100, "on the next day")
	})
}

func TestTheDayEndsAtMidnight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it begins at 00:00 UTC
		h := setLimits(t, newHome(t), tokensADay(100))
		useTokens(t, h, "s", 500) // more than its reservation and the limit
		<-time.After(24*time.Hour - time.Second)
		renamed := callWithin("new", 0, 1)
		renamed.Agent = "new-name"
		wantOverLimit(t, h, renamed, "tokens_per_day is 100", "500 is used", "2000-01-02 00:00 UTC")
		<-time.After(time.Second)
		useTokens(t, h, "s", 1)
		wantLeft(t, h, tokensADay(100), 99, "on the next day")
	})
}

func TestPricesUnderALimit(t *testing.T) {
	h := setLimits(t, newHome(t), budget.Limits{Session: budget.Amount{Tokens: 20_000, Cost: 50_000}})
	priced := func(input, output int64) *ModelCall {
		m := callWithin("s", input, output)
		m.Price = &models.Price{Input: 3, Cached: 0.3, Output: 15}
		return m
	}

	wantOverLimit(t, h, callWithin("s", 1, 1), "usd_per_session", "price of model m at backend b is not known")
	for range 5 { // 50,000 cached tokens in all, and each turn costs 3,000 + 30 + 150
		succeed(t, h.AfterModel(t.Context(), mustReserve(t, h, priced(10_010, 10)), ModelAnswer{
			CachedTokens: 10_000,
			InputTokens:  10,
			OutputTokens: 10,
		}))
	}

	wantOverLimit(t, h, priced(0, 19_901), "tokens_per_session", "100 is used")
	wantOverLimit(t, h, priced(10_000, 300), "usd_per_session is $0.05", "may need $0.0345", "$0.0159 is used")
	succeed(t, h.AfterModel(t.Context(), mustReserve(t, h, priced(1, 1)), ModelAnswer{OutputTokens: 5000}))
	free := callWithin("s", 1, 1)
	free.Tier = TierEdge
	mustReserve(t, h, free)
}

func TestALiftedLimitNeedsTheSignature(t *testing.T) {
	h, key := signedHome(t, settings.Enforce)
	sign := func() {
		p, err := h.Policy()
		succeed(t, err, h.Sign(key, p))
	}
	setLimits(t, h, tokensADay(100))
	wantOverLimit(t, h, callWithin("s", 100, 1), "is 100") // a new limit needs none
	sign()
	for _, lifted := range []budget.Limits{{}, tokensADay(101)} {
		setLimits(t, h, lifted)
		wantOverLimit(t, h, callWithin("s", 100, 1), "is 100")
		if got := unsignedIn(t, h); !slices.Equal(got, []string{settings.SettingRules}) {
			t.Errorf("with the limits %+v, the unsigned settings are %v", lifted, got)
		}
	}

	sign()
	mustReserve(t, h, callWithin("s", 100, 1))
}

// TestGatewaysOfOneOwnerShareTheDay has two homes, whose agents register themselves and so have one owner.
func TestGatewaysOfOneOwnerShareTheDay(t *testing.T) {
	check.E2E(t)

	if left := time.Until(time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)); left < check.Patience {
		<-time.After(left) // the sums would begin again during the test
	}

	limits := tokensADay(1000)
	n := region(t, func(d *federation.Document) { d.Constitution.Budget.Limits = limits })
	one, two := newHome(t, n.URL), newHome(t, n.URL)
	succeed(t, two.Configure(func(c *settings.Config) { c.Name = "ada-desktop" }))
	c := one.Connect(client.Config{})
	defer c.Close()

	for i, h := range []*Governor{one, two} {
		_, err := h.Refresh(t.Context())
		succeed(t, err)
		useTokens(t, h, "s", int64(100*(i+1)))
		wantOverLimit(t, h, callWithin("s", 1000, 1))
		flush(t, h)
	}

	if got, want := story(ledger(t, n)), "computing=done suspended computing=done suspended"; got != want {
		t.Errorf("the ledger has %q, want %q", got, want)
	}

	refusal, proof := logged(t, one)[1], ledger(t, n)[1]
	data, err := pci.Parse(homefile.Marshal(proof.data), pci.Limits{})
	if differs := one.Compare(refusal, LoggedIn(data)); err != nil || differs != "" || refusal.Rule != "tokens_per_day" {
		t.Errorf("the refusal %+v differs from its proof in %q: %v", refusal, differs, err)
	}

	wantLeft(t, one, limits, 900, "before the region was asked")
	ctx, cancel := context.WithCancel(t.Context())
	var service sync.WaitGroup
	service.Go(func() { _ = one.Drain(ctx, func(error) {}) })
	check.Eventually(t, check.Patience, "the service has read the sums", func() bool {
		return !covers(one, limits, 701)
	})
	cancel()
	service.Wait()
	wantLeft(t, one, limits, 700, "with the other gateway's sum")
	succeed(t, n.Down())
	useTokens(t, one, "s", 50)
	one = reopen(t, one)
	wantLeft(t, one, limits, 650, "after a restart while the region is down")
	succeed(t, n.Up(t.Context()))
	flush(t, one)
	succeed(t, one.readSpending(t.Context(), c))
	wantLeft(t, one, limits, 650, "when the region has the record too")
	succeed(t, os.Remove(one.Path(store.File)))
	wantLeft(t, reopen(t, one), limits, 650, "after the outbox was deleted")
}

// TestIdleMachineReadsNoSums counts the requests for the region's sums.
func TestIdleMachineReadsNoSums(t *testing.T) {
	h := setLimits(t, newHome(t), tokensADay(1000))
	synctest.Test(t, func(t *testing.T) {
		var requests requestCounter
		c, err := client.New(client.Config{
			URLs:       []string{"http://region"},
			HTTPClient: &http.Client{Transport: &requests},
			RetriesMax: -1,
		})

		succeed(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		refreshed := make(chan struct{}, 1)
		go h.followSpending(ctx, c, refreshed)
		for _, step := range []struct {
			when string
			do   func()
			want int64
		}{
			{"while idle", func() {}, 0},
			{"after a reading of the constitution", func() { refreshed <- struct{}{} }, 1},
			{"after a model call", func() { succeed(t, h.reserve("r", callWithin("s", 0, 1), tokensADay(1000))) }, 1},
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
