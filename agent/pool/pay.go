package pool

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// brokenMax is how many calls in a row may end without a receipt, and still count at their highest cost. An honest
// provider may have charged for tokens that never arrived. Without a limit, one could live on hanging up.
const brokenMax = 3

// Bank is the region, as a payer needs it. A [client.Client] is one.
type Bank interface {
	Agent(ctx context.Context, id string) (*wire.AgentRecord, error)
	Holder(ctx context.Context, owner string) (*wire.Holder, error)
	Context(ctx context.Context) (client.Context, error)
	Submit(ctx context.Context, envelope []byte) (*outcome.Receipt, error)
	Close()
}

// Terms are what a person has agreed to pay to a provider. The zero value pays nothing.
type Terms struct {
	Tariff
	PerDay int64
}

// TermsOf returns the terms that models.yaml has for a target.
func TermsOf(t *models.Target) Terms {
	return Terms{NewTariff(t.Backend.PayTo, t.Backend.CreditsPerMillion, t.MaxOutput), toMicro(t.Backend.CreditsPerDay)}
}

// Wallet pays providers for the agents of one gateway. It is safe for concurrent use.
//
// A payment is on disk before the region or the provider sees it, and no other is signed until the provider has
// confirmed it or the region can no longer accept it. So a crash at any step only repeats the same envelope.
type Wallet struct {
	book    book
	connect func() Bank
	locks   sync.Map // a mutex for each provider; see [tab.pay]
}

// NewWallet returns the wallet of a home. It touches neither disk nor region until a call has terms.
func NewWallet(dir string, connect func() Bank) *Wallet {
	return &Wallet{book: book{path: filepath.Join(dir, filePayments)}, connect: connect}
}

// payee is a wallet's record of one provider.
type payee struct {
	Day     string            // by UTC
	Signed  int64             // on that day
	Stopped map[string]string // why it is no longer paid, by the terms that it broke
}

// credit is a wallet's record of one agent at one provider.
type credit struct {
	Paid    int64 // and confirmed by the provider
	Counted int64 // the most that the provider can have charged or reserved
	Broken  int   // calls without a receipt since the last true one
	Pending *pending
}

// pending is a payment that the provider has not confirmed.
type pending struct {
	Envelope []byte
	Amount   int64
	Day      string
}

// unpaidError says why a wallet does not pay. A retry does not help.
type unpaidError string

func (e unpaidError) Error() string { return string(e) }

// tab is a wallet's side of one request.
type tab struct {
	*Call
	parsed  *dialect.Request
	highest int64
	paid    int64 // what the provider had confirmed before it began to respond
}

func (t *tab) updateAccount(change func(*payee, *credit) error) error {
	provider := t.provider.String()
	account := strings.Join([]string{provider, t.AgentID, t.Terms.PayTo}, ":")
	return t.Wallet.book.transact(func(records *bbolt.Bucket) error {
		return updateRecord(records, provider, func(to *payee) error {
			return updateRecord(records, account, func(own *credit) error { return change(to, own) })
		})
	})
}

func (t *tab) lock() (unlock func()) {
	stored, _ := t.Wallet.locks.LoadOrStore(t.provider, new(sync.Mutex))
	mu, _ := stored.(*sync.Mutex)
	mu.Lock()
	return mu.Unlock
}

// stop ends the payments under some terms. Only a person can sign other terms.
func (p *payee) stop(terms Terms, why string) {
	if p.Stopped == nil {
		p.Stopped = map[string]string{}
	}
	p.Stopped[fmt.Sprint(terms)] = why
}

func (p *payee) checkStopped(terms Terms) error {
	why, stopped := p.Stopped[fmt.Sprint(terms)]
	if !stopped {
		return nil
	}
	return unpaidError("bizra has stopped paying this provider because " + why +
		". To trust it again, change its credits_per_day in models.yaml and run `bizra hook sign`")
}

// openTab counts a request at its highest cost before the provider sees it. If the gateway is killed, that count
// stays, so it never takes an honest provider for a cheat.
func (c *Call) openTab() error {
	if c.Terms.PayTo == "" {
		return nil
	}

	parsed, err := dialect.Read(c.hello.API, c.request)
	if err != nil {
		return err
	}

	opened := &tab{Call: c, parsed: parsed, highest: c.Terms.maxCost(parsed)}
	err = opened.updateAccount(func(to *payee, own *credit) error {
		own.Counted += opened.highest
		opened.paid = own.Paid
		return to.checkStopped(c.Terms)
	})
	if err == nil {
		c.tab = opened
	}
	return err
}

// pay meets a provider's demand, and returns its first reply that is no demand. show sends it a payment.
//
// The demand may be out of date, because other calls pay and end meanwhile. So pay locks them out, and first shows
// only what is pending, or nothing. An honest provider's next demand then never exceeds the wallet's own count.
func (t *tab) pay(ctx context.Context, show func(payment) (reply, error)) (reply, error) {
	defer t.lock()()

	ctx, cancel := context.WithTimeout(ctx, 3*stepTimeout)
	defer cancel()
	bank := t.Wallet.connect()
	defer bank.Close()

	// If the region permanently refuses an earlier call's payment, a new one takes its place.
	envelope, err := t.submitPending(ctx, bank)
	if _, void := errors.AsType[unpaidError](err); err != nil && !void {
		return reply{}, err
	}

	for round := 1; ; round++ {
		got, err := show(payment{envelope})
		credited := got.Status == http.StatusContinue || got.demandsPayment()
		if err != nil || !credited {
			return got, err
		}

		if err := t.confirmPayment(got.Due); err != nil || !got.demandsPayment() {
			return got, err
		}
		if round == paymentRoundsMax {
			return *refusef(http.StatusTooManyRequests, "other requests have used up the payments: try again"), nil
		}

		if err := t.signPayment(ctx, bank, max(got.Due, market.Credit)); err != nil {
			return reply{}, err
		}
		if envelope, err = t.submitPending(ctx, bank); err != nil {
			return reply{}, err
		}
	}
}

// confirmPayment notes that the provider has the pending payment, and checks what it demands beyond that.
func (t *tab) confirmPayment(due int64) error {
	var stopped error
	err := t.updateAccount(func(to *payee, own *credit) error {
		if own.Pending != nil {
			own.Paid += own.Pending.Amount
			own.Pending = nil
		}
		t.paid = own.Paid

		if due > 0 && due > own.Counted-own.Paid {
			to.stop(t.Terms, "it charged more than its responses could have cost")
			t.writeOff(own)
		}
		stopped = to.checkStopped(t.Terms)
		return nil
	})
	return errors.Join(err, stopped)
}

// writeOff gives up a balance that the provider denies, so that a person who trusts it again starts from nothing.
func (t *tab) writeOff(own *credit) { own.Counted = max(own.Counted, own.Paid+t.highest) }

// signPayment stores a new pending payment, if the limit of the day allows it.
func (t *tab) signPayment(ctx context.Context, bank Bank, amount int64) error {
	if err := t.checkFunds(ctx, bank, amount); err != nil {
		return err
	}

	known, err := bank.Context(ctx)
	if err != nil {
		return err
	}

	key, err := p2p.NodeKey(t.provider)
	if err != nil {
		return err
	}

	data, err := pci.FromGo(map[string]any{
		"to":           t.Terms.PayTo,
		"amount_micro": amount,
		"for":          fmt.Sprintf("%x", key[:]),
	})
	if err != nil {
		return err
	}

	payer := client.Sender{Key: t.Key, AgentID: t.AgentID}
	proof, err := client.Complete(&client.Payload{Action: action.MarketPay, Data: data}, payer, known)
	if err != nil {
		return err
	}

	return t.updateAccount(func(to *payee, own *credit) error {
		// A clock that is set back begins no new day.
		if today := time.Now().UTC().Format(time.DateOnly); today > to.Day {
			to.Day = today
			to.Signed = 0
		}
		if to.Signed+amount > t.Terms.PerDay {
			return unpaidError(fmt.Sprintf("this request requires a payment of %s, "+
				"and %s of today's %s credits have been spent: wait until midnight UTC, "+
				"or raise credits_per_day in models.yaml and run `bizra hook sign`",
				market.FormatCredits(amount), market.FormatCredits(to.Signed), market.FormatCredits(t.Terms.PerDay)))
		}

		to.Signed += amount
		own.Pending = &pending{proof.Canonical(), amount, to.Day}
		return nil
	})
}

// checkFunds keeps an agent whose owner has no credits from collecting a denial in the ledger with each request.
func (t *tab) checkFunds(ctx context.Context, bank Bank, amount int64) error {
	agent, err := bank.Agent(ctx, t.AgentID)
	if err != nil {
		return err
	}

	holder, err := bank.Holder(ctx, agent.Owner)
	if err != nil || holder.Balance >= amount {
		return err
	}
	return unpaidError(fmt.Sprintf("this request requires a payment of %s, but owner %s has %s credits. "+
		"An operator can grant more with `bizra market pay %s 100 --operator-key FILE`",
		market.FormatCredits(amount), agent.Owner, market.FormatCredits(holder.Balance), format.Shell(agent.Owner)))
}

// submitPending returns the pending payment once the region has accepted it, or nil if there is none. The region
// responds to a repeated envelope with its first decision. After an [unpaidError], nothing is pending.
func (t *tab) submitPending(ctx context.Context, bank Bank) ([]byte, error) {
	var open *pending
	err := t.updateAccount(func(_ *payee, own *credit) error {
		open = own.Pending
		return nil
	})
	if err != nil || open == nil {
		return nil, err
	}

	decision, err := bank.Submit(ctx, open.Envelope)
	if err != nil {
		return nil, err
	}
	if decision.Accepted() {
		return open.Envelope, nil
	}

	// These refusals pass with time, and a copy of the envelope may be on its way, or in the ledger.
	passes := decision.Code == pci.RejectRateLimited || decision.Code == pci.RejectTimestampFuture ||
		decision.Code == pci.RejectInternalError
	if passes && decision.Index == nil {
		return nil, decision.Err()
	}

	err = t.updateAccount(func(to *payee, own *credit) error {
		if to.Day == open.Day {
			to.Signed -= open.Amount
		}
		own.Pending = nil
		return nil
	})
	if err != nil {
		return nil, err
	}
	return nil, unpaidError("the region rejected the payment: " + decision.Message)
}

// settle replaces the highest cost of a call by what it has cost. signed and fault are the results of [Call.verify].
// It returns that fault, or an error if the receipt's amounts are wrong.
func (t *tab) settle(signed *receipt.Receipt, fault error) error {
	cost := t.Terms.cost(t.parsed, t.events, t.response)
	defer t.lock()()

	// If this fails, the highest cost stays counted, as after a crash.
	_ = t.updateAccount(func(to *payee, own *credit) error {
		if fault == nil {
			fault = checkAmounts(signed, cost, t.paid-(own.Counted-t.highest))
		}

		switch {
		case t.declined:
		case fault == nil:
			own.Broken = 0
			cost = signed.Cost
		case !errors.Is(fault, ErrNoReceipt):
			to.stop(t.Terms, "it sent an invalid receipt")
			t.writeOff(own)
		case own.Broken < brokenMax:
			own.Broken++
			cost = t.highest
		}

		own.Counted += cost - t.highest
		return nil
	})
	return fault
}

// checkAmounts compares a receipt with the caller's count of the cost, and of the least balance before the response.
func checkAmounts(signed *receipt.Receipt, cost, before int64) error {
	if signed.Cost < 0 || signed.Cost > cost {
		return errors.New("the receipt charges more than the response costs")
	}

	// A provider that has stopped charging states no balance.
	if signed.Cost > 0 && signed.Balance < before-signed.Cost {
		return errors.New("the balance in the receipt is too low")
	}
	return nil
}
