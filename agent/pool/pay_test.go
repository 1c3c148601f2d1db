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

// At the prices of [newPaidFixture], the response costs 0.1 credits, and the request reserves 0.8475.
const (
	paidResponse = `{"choices":[{"index":0,"message":{"content":"4"}}],"usage":{"prompt_tokens":100,"completion_tokens":9}}`
	responseCost = market.Credit / 10
	initialFunds = 50 * market.Credit
)

// paidFixture has a provider that charges, and a caller with a wallet. A real state machine decides their payments.
type paidFixture struct {
	*fixture
	terms  Terms
	wallet *Wallet
	home   string // of the wallet
	payer  *fsmtest.Sender

	ledgerMu sync.Mutex
	ledger   *testregion.Region
}

func newPaidFixture(t *testing.T, b fakeBackend) *paidFixture {
	t.Helper()

	fed, now := fsmtest.New(1, 1, fsmtest.Market), time.Now().UnixMilli()
	s := &paidFixture{
		fixture: newFixture(t, b, TimeMax), home: t.TempDir(), payer: fed.Agent("ada", now),
		terms:  Terms{NewTariff("bob", []float64{100, 10_000}, 64), initialFunds},
		ledger: testregion.NewAt(t, fed, "a", now),
	}

	s.payer.Key = s.key
	operator := fed.Operator("a", now)
	s.ledger.Accept(operator.Sign(action.AgentRegister, map[string]any{
		"region": "a", "agent_id": "ada", "agent_type": "PAT", "public_key": s.region.agent.PublicKey, "owner": "acme",
	}, ""))
	s.ledger.Accept(operator.Sign(action.MarketPay, map[string]any{"region": "a", "to": "acme", "amount_micro": initialFunds}, ""))

	s.region.holder.Balance, s.region.license.Quantity = initialFunds, streamsMax
	s.cfg.Tariff = s.terms.Tariff
	s.startProvider(neverCrash)
	s.startWallet(neverCrash)
	return s
}

func neverCrash() error { return nil }

// startProvider replaces the provider by one that knows only what is on disk.
func (s *paidFixture) startProvider(step func() error) {
	s.t.Helper()
	_, _ = s.peers.Close(), s.Close()

	cfg := s.cfg
	cfg.Region = fakeBank{s.region, s, step}
	s.share(cfg)

	s.till.book.mu.Lock()
	defer s.till.book.mu.Unlock()
	s.till.book.testStep = step
}

func (s *paidFixture) startWallet(step func() error) {
	s.wallet = NewWallet(s.home, func() Bank { return fakeBank{s.region, s, step} })
	s.wallet.book.testStep = step
}

// fakeBank is one side's connection to the region. It calls step around what concerns a payment.
type fakeBank struct {
	*fakeRegion
	shop *paidFixture
	step func() error
}

func (fakeBank) Close() {}

func (b fakeBank) Context(context.Context) (client.Context, error) {
	return client.Context{Region: "a", PolicyHash: b.shop.payer.PolicyHash}, nil
}

func (b fakeBank) Submit(_ context.Context, envelope []byte) (*outcome.Receipt, error) {
	env, err := pci.Decode(envelope)
	if err := errors.Join(err, b.step()); err != nil {
		return nil, err
	}

	b.shop.ledgerMu.Lock()
	defer b.shop.ledgerMu.Unlock()
	b.shop.ledger.Now = time.Now().UnixMilli()
	return toOutcomeReceipt(b.shop.ledger.Submit(env)[0]), b.step()
}

func (b fakeBank) Receipt(_ context.Context, id string) (*outcome.Receipt, error) {
	b.shop.ledgerMu.Lock()
	defer b.shop.ledgerMu.Unlock()

	var digest [32]byte
	pci.DecodeHex(digest[:], id)
	found, err := b.shop.ledger.View().Receipt(digest)
	if err != nil {
		return nil, wire.ErrNotFound
	}
	return toOutcomeReceipt(found), b.step()
}

func toOutcomeReceipt(r fsm.Receipt) *outcome.Receipt {
	decision := &outcome.Receipt{Digest: fmt.Sprintf("%x", r.Digest), Code: r.Code, Message: r.Reason}
	if r.HasEntry {
		decision.Index = &r.Index
	}
	return decision
}

func (s *paidFixture) newCall() *Call {
	return &Call{AgentID: "ada", Key: s.key, Terms: s.terms, Wallet: s.wallet, provider: s.host.ID()}
}

// sendRequest sends chatRequest as a gateway does. It returns the beginning of the response and the receipt, or the
// errors.
func (s *paidFixture) sendRequest() string {
	c := s.newCall()
	r, _ := http.NewRequestWithContext(WithCall(s.t.Context(), c), http.MethodPost, "http://peer"+dialect.Chat.Path(), strings.NewReader(chatRequest))
	response, err := s.transport().RoundTrip(r)
	text := make([]byte, replyBytesMax)
	n := 0
	if err == nil {
		n, err = response.Body.Read(text)
		_ = response.Body.Close()
	}

	signed, fault := c.Finish("m", "w")
	return fmt.Sprintf("%s %v %s %v", text[:n], err, signed, fault)
}

func (s *paidFixture) wantResponse(want string) {
	s.t.Helper()
	if got := s.sendRequest(); !strings.Contains(got, want) {
		s.t.Errorf("the question gets %s, want %q", got, want)
	}
}

// payeeBalance returns the payee's credits by the ledger.
func (s *paidFixture) payeeBalance() int64 {
	s.ledgerMu.Lock()
	defer s.ledgerMu.Unlock()
	holder, _ := s.ledger.View().Trading().Holder("bob") // there is none before the first payment
	return cmp.Or(holder, &market.Holder{}).Balance
}

// checkBooks checks that the provider has credited exactly what the ledger has moved, and returns the caller's account.
func (s *paidFixture) checkBooks() Earning {
	s.t.Helper()
	owners, err := ReadEarnings(s.cfg.Dir)
	if err != nil || len(owners) != 1 || owners[0].Paid != s.payeeBalance() || owners[0].Used > owners[0].Paid {
		s.t.Fatalf("the provider's book has %+v (%v), and the ledger has moved %d", owners, err, s.payeeBalance())
	}
	return owners[0]
}

func (s *paidFixture) wantPaid(credits int64) {
	s.t.Helper()
	if got := s.payeeBalance(); got != credits*market.Credit {
		s.t.Errorf("the payee has %s credits, want %d", market.FormatCredits(got), credits)
	}
}

func (s *paidFixture) editWallet(change func(*payee, *credit)) {
	s.t.Helper()
	err := (&tab{Call: s.newCall()}).updateAccount(func(to *payee, own *credit) error {
		change(to, own)
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *paidFixture) signPayment(to string, provider *pci.PrivateKey, amount int64) *pci.Envelope {
	return s.payer.Sign(action.MarketPay, map[string]any{
		"region": "a", "to": to, "amount_micro": amount, "for": fmt.Sprintf("%x", provider.Public()),
	}, "")
}

func TestPayment_CoversManyResponsesUpToDailyLimit(t *testing.T) {
	s := newPaidFixture(t, respondWith(200, paidResponse))
	s.terms.PerDay = 2 * market.Credit
	s.wantResponse(`"cost_micro":100000,"balance_micro":900000`)
	for range 11 {
		s.wantResponse("cost_micro")
	}

	s.startWallet(neverCrash)
	s.wantResponse("2 of today's 2 credits")
	s.editWallet(func(to *payee, _ *credit) { to.Day = "9999-01-01" })
	s.wantResponse("2 of today's 2 credits")
	s.editWallet(func(to *payee, _ *credit) { to.Day = "2000-01-01" })
	s.wantResponse("cost_micro")

	if got, want := s.checkBooks(), (Earning{"acme", 13, 3 * market.Credit, 13 * responseCost}); got != want {
		t.Errorf("the earnings are %+v, want %+v", got, want)
	}
}

// TestPayment_SurvivesCrashAtEachStep ends one side before and after each write to its disk and each request about a
// payment to the region. From then on, that side reaches neither of them nor its peer. Its successor has only the disk.
func TestPayment_SurvivesCrashAtEachStep(t *testing.T) {
	for side, c := range map[string]struct {
		start func(*paidFixture, func() error)
		steps int64
	}{"provider": {(*paidFixture).startProvider, 9}, "gateway": {(*paidFixture).startWallet, 16}} {
		// The last round shows that no step is left out.
		for fatal := int64(1); fatal <= c.steps+1; fatal++ {
			t.Run(fmt.Sprint(side, fatal), func(t *testing.T) {
				s := newPaidFixture(t, respondWith(200, paidResponse))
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

				got := s.sendRequest()
				if killed := steps.Load() >= fatal; killed != (fatal <= c.steps) {
					t.Fatalf("the request took %d steps, want %d: %s", steps.Load(), c.steps, got)
				}

				check.Eventually(t, check.Patience, "the provider notices the end of the request", func() bool {
					s.till.mu.Lock()
					defer s.till.mu.Unlock()
					return len(s.till.reserved) == 0
				})
				c.start(s, neverCrash)
				s.wantResponse("cost_micro")
				s.wantPaid(1)

				// The next payment shows that both sides still agree.
				s.wantResponse("cost_micro")
				s.wantResponse("cost_micro")
				s.wantPaid(2)
				if used := s.checkBooks().Used; used != 3*responseCost && used != 4*responseCost {
					t.Errorf("three answers and an interrupted one have used %d, want %d for each", used, responseCost)
				}
			})
		}
	}
}

func TestWallet_ReplacesExpiredPayment(t *testing.T) {
	s := newPaidFixture(t, respondWith(200, paidResponse))
	s.terms.PerDay = market.Credit
	s.payer.NowMillis -= time.Hour.Milliseconds()
	s.editWallet(func(to *payee, own *credit) {
		to.Day, to.Signed = time.Now().UTC().Format(time.DateOnly), market.Credit
		own.Pending = &pending{s.signPayment("bob", s.cfg.Host.Key, market.Credit).Canonical(), market.Credit, to.Day}
	})

	s.wantResponse("cost_micro")
	s.wantPaid(1)
}

// rejectingBank passes a payment on, but reports a rejection without an entry, as a retry at another node can.
type rejectingBank struct {
	fakeBank
	code  pci.Code
	index *int64
}

func (b rejectingBank) Submit(ctx context.Context, envelope []byte) (*outcome.Receipt, error) {
	_, err := b.fakeBank.Submit(ctx, envelope)
	return &outcome.Receipt{Code: b.code, Index: b.index}, err
}

func TestWallet_KeepsPaymentAfterTransientRejection(t *testing.T) {
	for _, code := range []pci.Code{pci.RejectInternalError, pci.RejectRateLimited, pci.RejectTimestampFuture} {
		s := newPaidFixture(t, respondWith(200, paidResponse))
		s.wallet.connect = func() Bank { return rejectingBank{fakeBank{s.region, s, neverCrash}, code, nil} }
		s.sendRequest()

		s.startWallet(neverCrash)
		s.wantResponse("cost_micro")
		s.wantPaid(1)
	}
}

// A rejection with an entry is final, whatever its code.
func TestWallet_DropsPaymentAfterRecordedRejection(t *testing.T) {
	s := newPaidFixture(t, respondWith(200, paidResponse))
	s.wallet.connect = func() Bank {
		return rejectingBank{fakeBank{s.region, s, neverCrash}, pci.RejectRateLimited, new(int64(1))}
	}
	s.wantResponse("the region rejected the payment")
	s.editWallet(func(to *payee, _ *credit) { check.Equal(t, to.Signed, 0) })
}

func TestWallet_KeepsPaymentUntilProviderConfirmsIt(t *testing.T) {
	for _, c := range []struct {
		status int
		err    error
	}{{http.StatusServiceUnavailable, nil}, {http.StatusContinue, io.ErrUnexpectedEOF}} {
		s := newPaidFixture(t, nil)
		s.editWallet(func(_ *payee, own *credit) {
			own.Pending = &pending{Envelope: s.signPayment("bob", s.cfg.Host.Key, market.Credit).Canonical(), Amount: market.Credit}
		})

		got, err := (&tab{Call: s.newCall()}).pay(t.Context(), func(payment) (reply, error) {
			return reply{Status: c.status}, c.err
		})
		if got.Status != c.status || !errors.Is(err, c.err) {
			t.Errorf("pay returns %d and %v, want %d and %v", got.Status, err, c.status, c.err)
		}
		s.editWallet(func(_ *payee, own *credit) { check.Equal(t, own.Paid, 0) })
		s.wantPaid(1)
	}
}

func TestWallet_LimitsPaymentsForOneRequest(t *testing.T) {
	s := newPaidFixture(t, nil)
	s.editWallet(func(_ *payee, own *credit) { own.Counted = initialFunds })

	got := check.Must((&tab{Call: s.newCall()}).pay(t.Context(), func(payment) (reply, error) {
		return reply{Status: http.StatusPaymentRequired, Due: 1}, nil
	}))
	check.Equal(t, got.Status, http.StatusTooManyRequests)
	s.wantPaid(paymentRoundsMax - 1)
}

func TestWallet_CountsNothingForRefusedRequest(t *testing.T) {
	s := newPaidFixture(t, nil)
	s.cfg.Region = decidedRegion{fakeRegion: s.region, err: io.ErrUnexpectedEOF}
	s.wantResponse("the payment is still valid")
	s.editWallet(func(_ *payee, own *credit) { check.Equal(t, own.Counted, 0) })
}

func TestWallet_DoesNotPayDemandWithoutTerms(t *testing.T) {
	s := newPaidFixture(t, nil)
	s.startCheatingProvider(nil)
	s.expect(chatRequest, http.StatusPaymentRequired, "has no pay_to")
	s.wantPaid(0)
}

func TestCheckAmounts(t *testing.T) {
	const cost, before = 10, 100
	for _, c := range []struct {
		cost, balance int64
		isValid       bool
	}{{10, 90, true}, {11, 90, false}, {10, 89, false}, {-1, 101, false}, {0, 0, true}} {
		if err := checkAmounts(&receipt.Receipt{Cost: c.cost, Balance: c.balance}, cost, before); (err == nil) != c.isValid {
			t.Errorf("%+v gives %v", c, err)
		}
	}
}

func TestPayment_ConcurrentRequestsAgreeOnCost(t *testing.T) {
	const callers, each = 6, 4
	s := newPaidFixture(t, respondWith(200, paidResponse))

	var served atomic.Int64
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for range each {
				if got := s.sendRequest(); strings.Contains(got, "cost_micro") {
					served.Add(1)
				} else if !strings.Contains(got, "try again") {
					t.Errorf("a request gets %s", got)
				}
			}
		})
	}
	running.Wait()

	got := s.checkBooks()
	if got.Used == 0 || got.Used != served.Load()*responseCost || got.Paid > got.Used+(callers+1)*market.Credit {
		t.Errorf("after %d answers, the account is %+v", served.Load(), got)
	}
}

func TestWallet_DoesNotPayWithoutTermsOrFunds(t *testing.T) {
	const asksMore = "credits_per_million: [100, 10000]"
	for name, c := range map[string]struct {
		change func(*paidFixture)
		want   string
	}{
		"no terms":        {func(s *paidFixture) { s.terms = Terms{} }, asksMore},
		"another payee":   {func(s *paidFixture) { s.terms.PayTo = "eve" }, asksMore},
		"cheaper input":   {func(s *paidFixture) { s.terms.Input-- }, asksMore},
		"cheaper output":  {func(s *paidFixture) { s.terms.Output-- }, asksMore},
		"shorter answers": {func(s *paidFixture) { s.terms.OutputMax-- }, asksMore},
		"no credits":      {func(s *paidFixture) { s.region.holder.Balance = market.Credit / 2 }, "bizra market pay acme"},
		"denied":          {func(s *paidFixture) { s.ledger.Accept(s.signPayment("eve", s.key, initialFunds)) }, "region rejected"},
		"its own owner":   {func(s *paidFixture) { s.region.agent.Owner, s.region.license.Owner = "bob", "bob" }, "signature"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPaidFixture(t, respondWith(200, paidResponse))
			s.region.update(func(*fakeRegion) { c.change(s) })
			s.wantResponse(c.want)
			s.wantPaid(0)
		})
	}
}

// startCheatingProvider replaces the provider by one that demands half a credit for each request. It then sends the
// response with a changed receipt, or hangs up if change is nil.
func (s *paidFixture) startCheatingProvider(change func(*receipt.Receipt)) {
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
			Response: receipt.Digest([]byte(paidResponse)), Cost: responseCost, Balance: market.Credit - responseCost,
		}
		change(r)
		text, _ := r.Sign(s.cfg.Host.Key)
		_ = errors.Join(write(stream, reply{Status: 200}), write(stream, part{Data: []byte(paidResponse)}), write(stream, part{End: true, Receipt: text}))
	})
}

func TestWallet_StopsPayingCheatingProvider(t *testing.T) {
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
			s := newPaidFixture(t, nil)
			s.startCheatingProvider(c.change)
			for range 2 * brokenMax {
				s.sendRequest()
			}

			s.startWallet(neverCrash)
			s.wantResponse(c.why)
			s.wantPaid(c.credits)
		})
	}
}

func TestWallet_LimitsChargesForBrokenStreams(t *testing.T) {
	s := newPaidFixture(t, nil)
	s.host.SetStreamHandler(Protocol, func(stream network.Stream) {
		_ = errors.Join(read(stream, helloBytesMax, &hello{}), write(stream, reply{Status: 100}),
			read(stream, requestBytesMax, new([]byte)), stream.Close())
	})
	for range 2 * brokenMax {
		s.sendRequest()
	}

	s.editWallet(func(_ *payee, own *credit) {
		if want := int64(brokenMax * 847_500); own.Counted != want {
			t.Errorf("the provider could demand %d, want %d", own.Counted, want)
		}
	})
}

func TestWallet_ResumesAfterTermsChange(t *testing.T) {
	s := newPaidFixture(t, respondWith(200, paidResponse))
	s.wantResponse("cost_micro")
	if err := os.Remove(s.till.book.path); err != nil {
		t.Fatal(err)
	}
	s.wantResponse("change its credits_per_day")

	s.terms.PerDay++
	for range 3 {
		s.wantResponse("cost_micro")
	}
}
