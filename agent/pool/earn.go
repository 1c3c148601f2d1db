package pool

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"go.etcd.io/bbolt"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// The keys in a provider's book begin with these. No name has a colon.
const (
	keyAccount = "account:" // OWNER:AGENT:PAYEE
	keyPayment = "payment:" // DIGEST
)

// Earning is what one owner's agents have paid and used, in millionths of a credit.
type Earning struct {
	Owner     string `json:"owner"`
	Responses int64  `json:"responses"`
	Paid      int64  `json:"paid_micro"`
	Used      int64  `json:"used_micro"`
}

// ReadEarnings returns what the providers of a home have earned from each owner. They may be running.
func ReadEarnings(dir string) ([]Earning, error) {
	owners := []Earning{}
	accounts := &book{path: filepath.Join(dir, fileEarnings)}
	err := accounts.transact(func(records *bbolt.Bucket) error {
		prefix := []byte(keyAccount)
		cursor := records.Cursor()
		for key, text := cursor.Seek(prefix); bytes.HasPrefix(key, prefix); key, text = cursor.Next() {
			var account Earning
			if err := json.Unmarshal(text, &account); err != nil {
				return fmt.Errorf("failed to read record %q: %w", key, err)
			}

			if len(owners) == 0 || owners[len(owners)-1].Owner != account.Owner {
				owners = append(owners, Earning{Owner: account.Owner})
			}
			sum := &owners[len(owners)-1]
			sum.Responses += account.Responses
			sum.Paid += account.Paid
			sum.Used += account.Used
		}
		return nil
	})
	return owners, err
}

// till has the balances of a provider's callers. Reservations are only in memory, so a provider that is killed
// charges nothing for the responses under way.
type till struct {
	book book

	mu       sync.Mutex
	reserved map[string]int64 // by the key of the account
}

// bill is a provider's side of one request.
type bill struct {
	tariff   Tariff
	owner    string
	agent    string
	request  *dialect.Request
	reserved int64
}

func (b *bill) accountKey() string {
	return keyAccount + strings.Join([]string{b.owner, b.agent, b.tariff.PayTo}, ":")
}

// deposit is a payment that the region has accepted. The zero value is none.
type deposit struct {
	digest string
	amount int64
}

// reserve credits a deposit, unless it has done so before. It then reserves a request's highest cost, or returns what
// the balance lacks for that.
func (t *till) reserve(owed *bill, paid deposit) (due int64, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	var balance int64
	err := t.book.transact(func(records *bbolt.Bucket) error {
		return updateRecord(records, owed.accountKey(), func(account *Earning) (err error) {
			account.Owner = owed.owner
			if key := []byte(keyPayment + paid.digest); paid.amount > 0 && records.Get(key) == nil {
				account.Paid += paid.amount
				err = records.Put(key, []byte(owed.agent))
			}

			balance = account.Paid - account.Used
			return err
		})
	})
	if err != nil {
		return 0, err
	}

	highest := owed.tariff.maxCost(owed.request)
	if due := t.reserved[owed.accountKey()] + highest - balance; due > 0 {
		return due, nil
	}

	owed.reserved = highest
	t.reserved[owed.accountKey()] += highest
	return 0, nil
}

// release ends a bill's reservation, if it still has one.
func (t *till) release(b *bill) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseLocked(b)
}

func (t *till) releaseLocked(b *bill) {
	t.reserved[b.accountKey()] -= b.reserved
	b.reserved = 0
	if t.reserved[b.accountKey()] == 0 {
		delete(t.reserved, b.accountKey())
	}
}

// charge replaces a reservation by the cost of what was sent.
func (t *till) charge(b *bill, events bool, sent []byte) (cost, balance int64, err error) {
	if b.tariff.PayTo == "" {
		return 0, 0, nil
	}
	cost = b.tariff.cost(b.request, events, sent)

	t.mu.Lock()
	defer t.mu.Unlock()

	t.releaseLocked(b)
	err = t.book.transact(func(records *bbolt.Bucket) error {
		return updateRecord(records, b.accountKey(), func(account *Earning) error {
			account.Responses++
			account.Used += cost
			balance = account.Paid - account.Used
			return nil
		})
	})
	return cost, balance, err
}

// openBill refuses a caller that has not agreed to the tariff.
func (p *Provider) openBill(caller hello, owner string) (*bill, *reply) {
	tariff := p.cfg.Tariff

	// The market does not let an owner pay itself.
	if tariff.PayTo == "" || tariff.PayTo == owner {
		return &bill{}, nil
	}

	if !tariff.isWithin(caller.Agreed) {
		return nil, refusef(http.StatusPaymentRequired, "this provider charges more than your models.yaml allows. "+
			"To accept its price, set `pay_to: %q`, `credits_per_million: %s` and `credits_per_day` on the backend, "+
			"and `max_output: %d` on the model. Then run `bizra hook sign`",
			tariff.PayTo, tariff.Prices(), tariff.OutputMax)
	}
	return &bill{tariff: tariff, owner: owner, agent: caller.Agent}, nil
}

// collectPayment reserves the highest cost of a request, and asks for payments until the balance covers it.
func (p *Provider) collectPayment(stream network.Stream, owed *bill, api dialect.API, request []byte) *reply {
	if owed.tariff.PayTo == "" {
		return nil
	}

	var err error
	if owed.request, err = dialect.Read(api, request); err != nil {
		return refusef(http.StatusBadRequest, "%.200v", err)
	}

	var paid deposit
	for round := range paymentRoundsMax + 1 {
		due, err := p.till.reserve(owed, paid)
		if err != nil {
			p.cfg.Log.Error("failed to update accounts", "error", err)
			return refusef(http.StatusServiceUnavailable, "the provider failed to update its accounts: try again later")
		}
		if due == 0 {
			if round > 0 {
				_ = write(stream, reply{Status: http.StatusContinue}) // the next write fails too
			}
			return nil
		}

		var refusal *reply
		if paid, refusal = p.demandPayment(stream, owed, due); refusal != nil {
			return refusal
		}
	}

	return refusef(http.StatusPaymentRequired, "the payments do not cover this request: try again")
}

// demandPayment asks the caller for an amount, and returns the payment that it shows, if any.
func (p *Provider) demandPayment(stream network.Stream, owed *bill, due int64) (deposit, *reply) {
	var shown payment
	err := write(stream, reply{Status: http.StatusPaymentRequired, Due: due})
	if err == nil {
		err = read(stream, paymentBytesMax, &shown)
	}
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		return deposit{}, refusef(http.StatusRequestTimeout, "no payment arrived within %v: try again", stepTimeout)
	}
	// A caller that cannot pay hangs up, so usually only the provider's log gets this refusal.
	if err != nil {
		return deposit{}, refusef(http.StatusPaymentRequired, "no payment was presented: check your credit balance")
	}

	if len(shown.Envelope) == 0 {
		return deposit{}, nil
	}
	return p.verify(shown.Envelope, owed.agent)
}

// verify checks that an envelope is an agent's payment for this provider, and that the region has accepted it.
func (p *Provider) verify(envelope []byte, agent string) (deposit, *reply) {
	env, err := pci.Decode(envelope)
	if err != nil || env.Payload.Action != action.MarketPay || env.Sender.AgentID != agent {
		return deposit{}, refusef(http.StatusPaymentRequired, "this payment is not from agent %s", agent)
	}

	data := env.Payload.Data
	ownKey := fmt.Sprintf("%x", p.cfg.Host.Key.Public())
	if data.At("to").String() != p.cfg.Tariff.PayTo || data.At("for").String() != ownKey {
		return deposit{}, refusef(http.StatusPaymentRequired, "this payment is for a different owner or provider")
	}

	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()

	digest := fmt.Sprintf("%x", env.Digest())
	decision, err := p.cfg.Region.Receipt(ctx, digest)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		p.cfg.Log.Warn("failed to query the region", "error", err)
		return deposit{}, refusef(http.StatusServiceUnavailable,
			"the provider failed to look up your payment in its region; the payment is still valid: try again later")
	}
	if err != nil || decision.Digest != digest || !decision.Accepted() {
		return deposit{}, refusef(http.StatusPaymentRequired, "the provider's region has not accepted this payment")
	}

	return deposit{digest, pci.ReadObject(data).Int("amount_micro")}, nil
}
