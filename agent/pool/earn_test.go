package pool

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProvider_CreditsOnlyValidPaymentsOnce(t *testing.T) {
	s := newPaidFixture(t, nil)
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
		"denied":                  {submitted(s.signPayment("bob", own, 2*initialFunds)), "ada"},
		"never submitted":         {s.signPayment("bob", own, market.Credit).Canonical(), "ada"},
		"raised":                  {[]byte(strings.Replace(string(good), ":1000000", ":9000000", 1)), "ada"},
		"no envelope":             {[]byte("{}"), "ada"},
	} {
		if paid, refusal := s.verify(c.envelope, c.caller); refusal == nil {
			t.Errorf("a payment that is %s gives %+v, want a refusal", name, paid)
		}
	}

	request, _ := dialect.Read(dialect.Chat, []byte(chatRequest))
	for _, spelling := range []string{"", "", " "} {
		paid, refusal := s.verify([]byte(spelling+string(good)), "ada")
		_, err := s.till.reserve(&bill{tariff: s.terms.Tariff, owner: "acme", agent: "ada", request: request}, paid)
		if owners, _ := ReadEarnings(s.cfg.Dir); refusal != nil || err != nil || owners[0].Paid != market.Credit {
			t.Errorf("one payment gives %+v (%v, %v), want one credit however often it is shown", owners, refusal, err)
		}
		s.startProvider(neverCrash)
	}
}

func TestProvider_ChargesOnlyForPlausibleUsage(t *testing.T) {
	const event = `data: {"choices":[{"index":0,"delta":{"content":"a"}}]}` + "\n\n"
	canceled := func(r *http.Request) (*http.Response, error) {
		rest, w := io.Pipe()
		context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
		return reply{Status: 200, Events: true}.toHTTPResponse(io.NopCloser(io.MultiReader(strings.NewReader(event+event), rest))), nil
	}

	inflated := strings.NewReplacer("100", "1000000", "9", "1000000").Replace(paidResponse)
	for name, c := range map[string]struct {
		model fakeBackend
		want  int
	}{
		"canceled after two tokens": {canceled, len(chatRequest)/4*100 + 2*10_000},
		"inflated":                  {respondWith(200, inflated), (len(chatRequest)+TemplateTokensMax)*100 + 64*10_000},
		"failed":                    {respondWith(500, ""), 0},
	} {
		s := newPaidFixture(t, c.model)
		got := s.sendRequest()
		if used := s.checkBooks().Used; used != int64(c.want) {
			t.Errorf("an answer that is %s costs %d, want %d: %s", name, used, c.want, got)
		}
	}
}

// unpaidStream accepts a demand, and fails when the payment is read.
type unpaidStream struct {
	network.Stream

	err error
}

func (s unpaidStream) Read([]byte) (int, error) { return 0, s.err }

func (unpaidStream) Write(p []byte) (int, error) { return len(p), nil }

func (unpaidStream) SetReadDeadline(time.Time) error { return nil }

func (unpaidStream) SetWriteDeadline(time.Time) error { return nil }

func TestProvider_DistinguishesUnpaidDisconnectFromTimeout(t *testing.T) {
	for err, want := range map[error]int{
		io.EOF:                 http.StatusPaymentRequired,
		network.ErrReset:       http.StatusPaymentRequired,
		net.ErrClosed:          http.StatusPaymentRequired,
		os.ErrDeadlineExceeded: http.StatusRequestTimeout,
	} {
		_, refusal := new(Provider).demandPayment(unpaidStream{err: err}, &bill{}, market.Credit)
		if refusal == nil || refusal.Status != want {
			t.Errorf("a demand that ends with %q gives %+v, want status %d", err, refusal, want)
		}
	}
}

// decidedRegion gives one response to every request for a receipt.
type decidedRegion struct {
	*fakeRegion
	decision *outcome.Receipt
	err      error
}

func (r decidedRegion) Receipt(context.Context, string) (*outcome.Receipt, error) {
	return r.decision, r.err
}

func TestProvider_RequiresRegionsReceiptForThisPayment(t *testing.T) {
	s := newPaidFixture(t, nil)
	accepted := func(env *pci.Envelope) *outcome.Receipt {
		return &outcome.Receipt{Digest: fmt.Sprintf("%x", env.Digest()), Code: pci.Success, Index: new(int64(1))}
	}
	paid := s.signPayment("bob", s.cfg.Host.Key, market.Credit)
	noPayment := s.payer.Sign(action.SessionOpen, map[string]any{
		"region": "a", "to": "bob", "amount_micro": market.Credit, "for": fmt.Sprintf("%x", s.cfg.Host.Key.Public()),
	}, "")

	for name, c := range map[string]struct {
		shown  *pci.Envelope
		region decidedRegion
		want   int
	}{
		"accepted":        {paid, decidedRegion{decision: accepted(paid)}, 0},
		"another action":  {noPayment, decidedRegion{decision: accepted(noPayment)}, http.StatusPaymentRequired},
		"another receipt": {paid, decidedRegion{decision: accepted(noPayment)}, http.StatusPaymentRequired},
		"unknown":         {paid, decidedRegion{err: wire.ErrNotFound}, http.StatusPaymentRequired},
		"outage":          {paid, decidedRegion{err: io.ErrUnexpectedEOF}, http.StatusServiceUnavailable},
	} {
		s.cfg.Region = c.region
		_, refusal := s.verify(c.shown.Canonical(), "ada")
		if got := cmp.Or(refusal, &reply{}).Status; got != c.want {
			t.Errorf("%s: the refusal has status %d, want %d", name, got, c.want)
		}
	}
}

func TestProvider_DoesNotServeUnpaidRequest(t *testing.T) {
	s := newPaidFixture(t, respondWith(200, paidResponse))
	request := []any{hello{Agent: "ada", API: dialect.Chat, Agreed: s.terms.Tariff}, []byte(chatRequest)}

	got := s.exchange(append(request, payment{[]byte("{}")})...)
	check.Equal(t, got.Refusal, "this payment is not from agent ada")

	for range paymentRoundsMax + 1 {
		request = append(request, payment{})
	}
	check.Equal(t, s.exchange(request...).Refusal, "the payments do not cover this request: try again")
}

func TestProvider_FreeModelKeepsNoAccounts(t *testing.T) {
	f := newFixture(t, respondWith(200, paidResponse), TimeMax)
	f.expect(chatRequest, 200, "choices")
	_, err := os.Stat(f.till.book.path)
	check.ErrorIs(t, err, os.ErrNotExist)

	willing := hello{Agent: "ada", API: dialect.Chat, Agreed: NewTariff("bob", []float64{1, 1}, 64)}
	check.Equal(t, f.exchange(willing, []byte(chatRequest)).Status, http.StatusOK)
}

func TestTill_CreditsPositiveDepositsToTheirOwner(t *testing.T) {
	f := newFixture(t, nil, TimeMax)
	request := check.Must(dialect.Read(dialect.Chat, []byte(chatRequest)))
	for owner, amount := range map[string]int64{"acme": 5, "eve": -5} {
		check.Must(f.till.reserve(&bill{owner: owner, request: request}, deposit{owner, amount}))
	}
	check.Equal(t, check.Must(ReadEarnings(f.cfg.Dir)), []Earning{{Owner: "acme", Paid: 5}, {Owner: "eve"}})
}

func TestTariff_ChargesNoOutputForEmbeddings(t *testing.T) {
	request := check.Must(dialect.Read(dialect.Embeddings, []byte(`{"model":"m","input":"a"}`)))
	check.Equal(t, NewTariff("bob", []float64{0, 100}, 64).maxCost(request), 0)
}
