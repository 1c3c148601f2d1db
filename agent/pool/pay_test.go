package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// At the prices of [sell], the answer costs 0.1 credits, and the question reserves 0.8475.
const (
	paidAnswer = `{"choices":[{"index":0,"message":{"content":"4"}}],"usage":{"prompt_tokens":100,"completion_tokens":9}}`
	answerCost = market.Credit / 10
	funds      = 50 * market.Credit
)

// shop has a provider that charges, and a caller with a wallet. A real state machine decides their payments.
type shop struct {
	*fixture
	terms  Terms
	wallet *Wallet
	home   string // of the wallet
	payer  *fsmtest.Sender

	ledgerMu sync.Mutex
	ledger   *testregion.Region
}

func sell(t *testing.T, b backend) *shop {
	t.Helper()
	check.E2E(t)

	fed, now := fsmtest.New(1, 1, fsmtest.Market), time.Now().UnixMilli()
	s := &shop{
		fixture: share(t, b, TimeMax), home: t.TempDir(), payer: fed.Agent("ada", now),
		terms:  Terms{NewTariff("bob", []float64{100, 10_000}, 64), funds},
		ledger: testregion.NewAt(t, fed, "a", now),
	}

	s.payer.Key = s.key
	operator := fed.Operator("a", now)
	s.ledger.Accept(operator.Sign(action.AgentRegister, map[string]any{
		"region": "a", "agent_id": "ada", "agent_type": "PAT", "public_key": s.region.agent.PublicKey, "owner": "acme",
	}, ""))
	s.ledger.Accept(operator.Sign(action.MarketPay, map[string]any{"region": "a", "to": "acme", "amount_micro": funds}, ""))

	s.region.holder.Balance, s.region.license.Quantity = funds, streamsMax
	s.cfg.Tariff, s.cfg.Dir = s.terms.Tariff, t.TempDir()
	s.startProvider(alive)
	s.startWallet(alive)
	return s
}

func alive() error { return nil }

// startProvider replaces the provider by one that knows only what is on disk.
func (s *shop) startProvider(step func() error) {
	s.t.Helper()
	_, _ = s.peers.Close(), s.Close()

	cfg := s.cfg
	cfg.Region = bank{s.region, s, step}
	var err error
	if s.Provider, err = Share(cfg); err != nil {
		s.t.Fatal(err)
	}

	s.till.book.mu.Lock()
	defer s.till.book.mu.Unlock()
	s.till.book.testStep = step
}

func (s *shop) startWallet(step func() error) {
	s.wallet = NewWallet(s.home, func() Bank { return bank{s.region, s, step} })
	s.wallet.book.testStep = step
}

// bank is one side's connection to the region. It calls step around what concerns a payment.
type bank struct {
	*region
	shop *shop
	step func() error
}

func (bank) Close() {}

func (b bank) Context(context.Context) (client.Context, error) {
	return client.Context{Region: "a", PolicyHash: b.shop.payer.PolicyHash}, nil
}

func (b bank) Submit(_ context.Context, envelope []byte) (*outcome.Receipt, error) {
	env, err := pci.Decode(envelope)
	if err := errors.Join(err, b.step()); err != nil {
		return nil, err
	}

	b.shop.ledgerMu.Lock()
	defer b.shop.ledgerMu.Unlock()
	b.shop.ledger.Now = time.Now().UnixMilli()
	return decisionOf(b.shop.ledger.Submit(env)[0]), b.step()
}

func (b bank) Receipt(_ context.Context, id string) (*outcome.Receipt, error) {
	b.shop.ledgerMu.Lock()
	defer b.shop.ledgerMu.Unlock()

	var digest [32]byte
	pci.DecodeHex(digest[:], id)
	found, err := b.shop.ledger.View().Receipt(digest)
	if err != nil {
		return nil, wire.ErrNotFound
	}
	return decisionOf(found), b.step()
}

func decisionOf(r fsm.Receipt) *outcome.Receipt {
	decision := &outcome.Receipt{Digest: fmt.Sprintf("%x", r.Digest), Code: r.Code, Message: r.Reason}
	if r.HasEntry {
		decision.Index = &r.Index
	}
	return decision
}

func (s *shop) call() *Call {
	return &Call{AgentID: "ada", Key: s.key, Terms: s.terms, Wallet: s.wallet, provider: s.host.ID()}
}

// ask sends the question as a gateway does. It returns the beginning of the answer and the receipt, or the errors.
func (s *shop) ask() string {
	c := s.call()
	r, _ := http.NewRequestWithContext(WithCall(s.t.Context(), c), http.MethodPost, "http://peer"+dialect.Chat.Path(), strings.NewReader(question))
	response, err := s.peers.To(s.Addresses()[0]).RoundTrip(r)
	text := make([]byte, replyBytesMax)
	n := 0
	if err == nil {
		n, err = response.Body.Read(text)
		_ = response.Body.Close()
	}

	signed, fault := c.Finish("m", "w")
	return fmt.Sprintf("%s %v %s %v", text[:n], err, signed, fault)
}

func (s *shop) wantAnswer(want string) {
	s.t.Helper()
	if got := s.ask(); !strings.Contains(got, want) {
		s.t.Errorf("the question gets %s, want %q", got, want)
	}
}

// received returns the payee's credits by the ledger.
func (s *shop) received() int64 {
	s.ledgerMu.Lock()
	defer s.ledgerMu.Unlock()
	holder, _ := s.ledger.View().Trading().Holder("bob") // there is none before the first payment
	return cmp.Or(holder, &market.Holder{}).Balance
}

// balanced checks that the provider has credited exactly what the ledger has moved, and returns the caller's account.
func (s *shop) balanced() Earning {
	s.t.Helper()
	owners, err := Earnings(s.cfg.Dir)
	if err != nil || len(owners) != 1 || owners[0].Paid != s.received() || owners[0].Used > owners[0].Paid {
		s.t.Fatalf("the provider's book has %+v (%v), and the ledger has moved %d", owners, err, s.received())
	}
	return owners[0]
}

func (s *shop) wantPaid(credits int64) {
	s.t.Helper()
	if got := s.received(); got != credits*market.Credit {
		s.t.Errorf("the payee has %s credits, want %d", market.FormatCredits(got), credits)
	}
}

func (s *shop) editWallet(change func(*payee, *credit)) {
	s.t.Helper()
	err := (&tab{Call: s.call()}).update(func(to *payee, own *credit) error {
		change(to, own)
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) signPayment(to string, provider *pci.PrivateKey, amount int64) *pci.Envelope {
	return s.payer.Sign(action.MarketPay, map[string]any{
		"region": "a", "to": to, "amount_micro": amount, "for": fmt.Sprintf("%x", provider.Public()),
	}, "")
}

func TestPaymentsCoverManyAnswersUpToTheLimitOfTheDay(t *testing.T) {
	s := sell(t, answers(200, paidAnswer))
	s.terms.PerDay = 2 * market.Credit
	s.wantAnswer(`"cost_micro":100000,"balance_micro":900000`)
	for range 11 {
		s.wantAnswer("cost_micro")
	}

	s.startWallet(alive)
	s.wantAnswer("2 of today's 2 credits")
	s.editWallet(func(to *payee, _ *credit) { to.Day = "9999-01-01" })
	s.wantAnswer("2 of today's 2 credits")
	s.editWallet(func(to *payee, _ *credit) { to.Day = "2000-01-01" })
	s.wantAnswer("cost_micro")

	if got, want := s.balanced(), (Earning{"acme", 13, 3 * market.Credit, 13 * answerCost}); got != want {
		t.Errorf("the earnings are %+v, want %+v", got, want)
	}
}

// TestKillEitherSideAtEachStep ends one side before and after each write to its disk and each request about a payment
// to the region. From then on, that side reaches neither of them nor its peer. Its successor has only the disk.
func TestKillEitherSideAtEachStep(t *testing.T) {
	for side, c := range map[string]struct {
		start func(*shop, func() error)
		steps int64
	}{"provider": {(*shop).startProvider, 9}, "gateway": {(*shop).startWallet, 16}} {
		// The last round shows that no step is left out.
		for fatal := int64(1); fatal <= c.steps+1; fatal++ {
			t.Run(fmt.Sprint(side, fatal), func(t *testing.T) {
				s := sell(t, answers(200, paidAnswer))
				var steps atomic.Int64
				c.start(s, func() error {
					step := steps.Add(1)
					if step < fatal {
						return nil
					}
					if step == fatal {
						_ = s.peers.Close()
					}
					return errors.New("killed")
				})

				got := s.ask()
				if killed := steps.Load() >= fatal; killed != (fatal <= c.steps) {
					t.Fatalf("the request took %d steps, want %d: %s", steps.Load(), c.steps, got)
				}

				check.Eventually(t, check.Patience, "the provider notices the end of the request", func() bool {
					s.till.mu.Lock()
					defer s.till.mu.Unlock()
					return len(s.till.reserved) == 0
				})
				c.start(s, alive)
				s.wantAnswer("cost_micro")
				s.wantPaid(1)

				// The next payment shows that both sides still agree.
				s.wantAnswer("cost_micro")
				s.wantAnswer("cost_micro")
				s.wantPaid(2)
				if used := s.balanced().Used; used != 3*answerCost && used != 4*answerCost {
					t.Errorf("three answers and an interrupted one have used %d, want %d for each", used, answerCost)
				}
			})
		}
	}
}

func TestAPaymentThatExpiredOnDiskIsReplaced(t *testing.T) {
	s := sell(t, answers(200, paidAnswer))
	s.terms.PerDay = market.Credit
	s.payer.NowMillis -= time.Hour.Milliseconds()
	s.editWallet(func(to *payee, own *credit) {
		to.Day, to.Signed = time.Now().UTC().Format(time.DateOnly), market.Credit
		own.Pending = &pending{s.signPayment("bob", s.cfg.Host.Key, market.Credit).Canonical(), market.Credit, to.Day}
	})

	s.wantAnswer("cost_micro")
	s.wantPaid(1)
}

// refusingBank passes a payment on, but reports a refusal without an entry, as a retry at another node can.
type refusingBank struct {
	bank
	code pci.Code
}

func (b refusingBank) Submit(ctx context.Context, envelope []byte) (*outcome.Receipt, error) {
	_, err := b.bank.Submit(ctx, envelope)
	return &outcome.Receipt{Code: b.code}, err
}

func TestAPassingRefusalLosesNoPayment(t *testing.T) {
	for _, code := range []pci.Code{pci.RejectInternalError, pci.RejectRateLimited, pci.RejectTimestampFuture} {
		s := sell(t, answers(200, paidAnswer))
		s.wallet.connect = func() Bank { return refusingBank{bank{s.region, s, alive}, code} }
		s.ask()

		s.startWallet(alive)
		s.wantAnswer("cost_micro")
		s.wantPaid(1)
	}
}

func TestConcurrentRequestsAgreeOnTheirCost(t *testing.T) {
	const callers, each = 6, 4
	s := sell(t, answers(200, paidAnswer))

	var answered atomic.Int64
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for range each {
				if got := s.ask(); strings.Contains(got, "cost_micro") {
					answered.Add(1)
				} else if !strings.Contains(got, "try again") {
					t.Errorf("a request gets %s", got)
				}
			}
		})
	}
	running.Wait()

	got := s.balanced()
	if got.Used == 0 || got.Used != answered.Load()*answerCost || got.Paid > got.Used+(callers+1)*market.Credit {
		t.Errorf("after %d answers, the account is %+v", answered.Load(), got)
	}
}

func TestWhichPaymentsAProviderCredits(t *testing.T) {
	s := sell(t, nil)
	own := s.cfg.Host.Key
	submitted := func(env *pci.Envelope) []byte {
		s.ledger.Submit(env)
		return env.Canonical()
	}

	good := submitted(s.signPayment("bob", own, market.Credit))
	for name, c := range map[string]struct {
		envelope []byte
		caller   string
	}{
		"another agent's":         {good, "eve"},
		"to another owner":        {submitted(s.signPayment("eve", own, market.Credit)), "ada"},
		"for bob's other machine": {submitted(s.signPayment("bob", s.key, market.Credit)), "ada"},
		"denied":                  {submitted(s.signPayment("bob", own, 2*funds)), "ada"},
		"never submitted":         {s.signPayment("bob", own, market.Credit).Canonical(), "ada"},
		"raised":                  {[]byte(strings.Replace(string(good), ":1000000", ":9000000", 1)), "ada"},
		"no envelope":             {[]byte("{}"), "ada"},
	} {
		if paid, refusal := s.verify(c.envelope, c.caller); refusal == nil {
			t.Errorf("a payment that is %s gives %+v, want a refusal", name, paid)
		}
	}

	request, _ := dialect.Read(dialect.Chat, []byte(question))
	for _, spelling := range []string{"", "", " "} {
		paid, refusal := s.verify([]byte(spelling+string(good)), "ada")
		_, err := s.till.reserve(&bill{tariff: s.terms.Tariff, owner: "acme", agent: "ada", request: request}, paid)
		if owners, _ := Earnings(s.cfg.Dir); refusal != nil || err != nil || owners[0].Paid != market.Credit {
			t.Errorf("one payment gives %+v (%v, %v), want one credit however often it is shown", owners, refusal, err)
		}
		s.startProvider(alive)
	}
}

func TestWhenNothingIsPaid(t *testing.T) {
	const asksMore = "credits_per_million: [100, 10000]"
	for name, c := range map[string]struct {
		change func(*shop)
		want   string
	}{
		"no terms":        {func(s *shop) { s.terms = Terms{} }, asksMore},
		"another payee":   {func(s *shop) { s.terms.PayTo = "eve" }, asksMore},
		"cheaper input":   {func(s *shop) { s.terms.Input-- }, asksMore},
		"cheaper output":  {func(s *shop) { s.terms.Output-- }, asksMore},
		"shorter answers": {func(s *shop) { s.terms.OutputMax-- }, asksMore},
		"no credits":      {func(s *shop) { s.region.holder.Balance = market.Credit / 2 }, "bizra market pay acme"},
		"denied":          {func(s *shop) { s.ledger.Accept(s.signPayment("eve", s.key, funds)) }, "region rejected"},
		"its own owner":   {func(s *shop) { s.region.agent.Owner, s.region.license.Owner = "bob", "bob" }, "signature"},
	} {
		t.Run(name, func(t *testing.T) {
			s := sell(t, answers(200, paidAnswer))
			s.region.change(func(*region) { c.change(s) })
			s.wantAnswer(c.want)
			s.wantPaid(0)
		})
	}
}

func TestWhatAnAnswerCosts(t *testing.T) {
	const event = `data: {"choices":[{"index":0,"delta":{"content":"a"}}]}` + "\n\n"
	canceled := func(r *http.Request) (*http.Response, error) {
		rest, w := io.Pipe()
		context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
		return reply{Status: 200, Events: true}.response(io.NopCloser(io.MultiReader(strings.NewReader(event+event), rest))), nil
	}

	inflated := strings.NewReplacer("100", "1000000", "9", "1000000").Replace(paidAnswer)
	for name, c := range map[string]struct {
		model backend
		want  int
	}{
		"canceled after two tokens": {canceled, len(question)/4*100 + 2*10_000},
		"inflated":                  {answers(200, inflated), (len(question)+TemplateTokensMax)*100 + 64*10_000},
		"failed":                    {answers(500, ""), 0},
	} {
		s := sell(t, c.model)
		got := s.ask()
		if used := s.balanced().Used; used != int64(c.want) {
			t.Errorf("an answer that is %s costs %d, want %d: %s", name, used, c.want, got)
		}
	}
}

// cheat replaces the provider by one that demands a credit's half for each request. It then sends the answer with a
// changed receipt, or hangs up if change is nil.
func (s *shop) cheat(change func(*receipt.Receipt)) {
	s.host.SetStreamHandler(Protocol, func(stream network.Stream) {
		defer stream.Close()

		var h hello
		var request []byte
		var shown payment
		err := errors.Join(read(stream, helloBytesMax, &h), write(stream, reply{Status: 100}), read(stream, requestBytesMax, &request))
		for err == nil && shown.Envelope == nil {
			err = errors.Join(write(stream, reply{Status: 402, Due: market.Credit / 2}), read(stream, paymentBytesMax, &shown))
		}
		if errors.Join(err, write(stream, reply{Status: 100})) != nil || change == nil {
			return
		}

		r := &receipt.Receipt{
			Consumer: h.Agent, Call: h.Call, Model: "m", Weights: "w", Path: h.API.Path(), Request: string(request),
			Response: receipt.Digest([]byte(paidAnswer)), Cost: answerCost, Balance: market.Credit - answerCost,
		}
		change(r)
		text, _ := r.Sign(s.cfg.Host.Key)
		_ = errors.Join(write(stream, reply{Status: 200}), write(stream, part{Data: []byte(paidAnswer)}), write(stream, part{End: true, Receipt: text}))
	})
}

func TestACheatIsNoLongerPaid(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*receipt.Receipt)
		why     string
		credits int64
	}{
		"cost":       {func(r *receipt.Receipt) { r.Cost++ }, "invalid receipt", 1},
		"balance":    {func(r *receipt.Receipt) { r.Balance-- }, "invalid receipt", 1},
		"weights":    {func(r *receipt.Receipt) { r.Weights = "small" }, "invalid receipt", 1},
		"asks again": {func(*receipt.Receipt) {}, "charged more", 1},
		"hangs up":   {nil, "charged more", brokenMax},
	} {
		t.Run(name, func(t *testing.T) {
			s := sell(t, nil)
			s.cheat(c.change)
			for range 2 * brokenMax {
				s.ask()
			}

			s.startWallet(alive)
			s.wantAnswer(c.why)
			s.wantPaid(c.credits)
		})
	}
}

func TestHangingUpIsCountedOnlyAFewTimes(t *testing.T) {
	s := sell(t, nil)
	s.host.SetStreamHandler(Protocol, func(stream network.Stream) {
		_ = errors.Join(read(stream, helloBytesMax, &hello{}), write(stream, reply{Status: 100}),
			read(stream, requestBytesMax, new([]byte)), stream.Close())
	})
	for range 2 * brokenMax {
		s.ask()
	}

	s.editWallet(func(_ *payee, own *credit) {
		if want := int64(brokenMax * 847_500); own.Counted != want {
			t.Errorf("the provider could demand %d, want %d", own.Counted, want)
		}
	})
}

func TestAPersonCanTrustAProviderAgain(t *testing.T) {
	s := sell(t, answers(200, paidAnswer))
	s.wantAnswer("cost_micro")
	if err := os.Remove(s.till.book.path); err != nil {
		t.Fatal(err)
	}
	s.wantAnswer("change its credits_per_day")

	s.terms.PerDay++
	for range 3 {
		s.wantAnswer("cost_micro")
	}
}

// unpaidStream accepts a demand, and fails when the payment is read.
type unpaidStream struct {
	network.Stream

	err error
}

func (s unpaidStream) Read([]byte) (int, error)       { return 0, s.err }
func (unpaidStream) Write(p []byte) (int, error)      { return len(p), nil }
func (unpaidStream) SetReadDeadline(time.Time) error  { return nil }
func (unpaidStream) SetWriteDeadline(time.Time) error { return nil }

func TestACallerThatHangsUpUnpaidIsNoTimeout(t *testing.T) {
	for err, want := range map[error]int{
		io.EOF:                 http.StatusPaymentRequired,
		network.ErrReset:       http.StatusPaymentRequired,
		os.ErrDeadlineExceeded: http.StatusRequestTimeout,
	} {
		_, refusal := new(Provider).demand(unpaidStream{err: err}, &bill{}, market.Credit)
		if refusal == nil || refusal.Status != want {
			t.Errorf("a demand that ends with %q gives %+v, want status %d", err, refusal, want)
		}
	}
}
