package submit

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// TestThrottle_LimitsAgentUntilNextQuota checks that an agent with an exhausted quota uses little room in Raft's log
// until its next quota begins.
func TestThrottle_LimitsAgentUntilNextQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
		fed := fsmtest.New(1, 1)
		until := time.Now().Add(time.Hour)
		r := newSingleVoterRegion()
		r.apply = func(command []byte) ([]fsm.Receipt, error) {
			proposed := r.proposedEntries()
			receipts := make([]fsm.Receipt, len(proposed[len(proposed)-1]))
			for i, e := range proposed[len(proposed)-1] {
				receipts[i] = fsm.Receipt{Digest: e.Digest(), HasEntry: true}
				if time.Now().Before(until) {
					receipts[i] = fsm.Receipt{
						Digest:  e.Digest(),
						AgentID: "alice",
						Code:    pci.RejectRateLimited,
						Reason:  "quota",
						Details: outcome.Details{Agent: &outcome.AgentStatus{Until: outcome.Time(until.UnixMilli())}},
					}
				}
			}

			return receipts, nil
		}

		q := newLeaderQueue(r, Config{
			Access:   access,
			Recorded: func([32]byte) (fsm.Receipt, error) { return fsm.Receipt{}, fsm.ErrNotFound },
		})
		alice := fed.Agent("alice", time.Now().UnixMilli())
		proposed := func(proofs int) (n int) {
			t.Helper()
			before := len(r.proposedEntries())
			for _, raw := range signProofs(alice, proofs) {
				outcomes, err := q.Submit(WithSource(t.Context(), "192.0.2.1"), [][]byte{raw})
				if err != nil {
					t.Fatal(err)
				}
				if rec := &outcomes[0].Receipt; !rec.HasEntry && (rec.Agent == nil || !strings.Contains(rec.Message(), "Try again at")) {
					t.Fatalf("refused with %+v", rec)
				}
			}

			return len(r.proposedEntries()) - before
		}
		if n := proposed(1000); n != 1+throttledBurst {
			t.Errorf("%d of 1000 proofs beyond the quota were proposed, want %d", n, 1+throttledBurst)
		}

		<-time.After(time.Until(until))
		if n := proposed(100); n != 100 {
			t.Errorf("with a new quota %d of 100 were proposed", n)
		}
	})
}

func TestThrottle_LimitsOnlyRateLimitedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 1)
		now := time.Now().UnixMilli()
		alice, bob := fed.Agent("alice", now), fed.Agent("bob", now)
		thief := fed.Agent("alice", now) // uses alice's name with another key, and must not use up her limit
		thief.Key = fsmtest.Key("thief")
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
		recorded := map[[32]byte]fsm.Receipt{}
		r := newSingleVoterRegion()
		q := newLeaderQueue(r, Config{Access: access, Recorded: func(digest [32]byte) (fsm.Receipt, error) {
			if first, ok := recorded[digest]; ok {
				return first, nil
			}
			return fsm.Receipt{}, fsm.ErrNotFound
		}})

		submit := func(raw [][]byte) (passed int) {
			t.Helper()
			before := len(r.proposedEntries())
			outcomes, err := q.Submit(t.Context(), raw)
			if err != nil {
				t.Fatal(err)
			}

			for i, o := range outcomes {
				switch {
				case o.Reject != nil || o.Receipt.Digest != digestOf(t, raw[i]):
					t.Errorf("proof %d: %+v", i, o)
				case o.Receipt.HasEntry && !o.Receipt.Repeated:
					passed++
				case !o.Receipt.Repeated && (o.Receipt.Code != pci.RejectRateLimited || !strings.Contains(o.Receipt.Message(), "alice")):
					t.Errorf("held back with %+v", o.Receipt)
				}
			}

			proposed := 0
			for _, entry := range r.proposedEntries()[before:] {
				proposed += len(entry)
			}

			if proposed != passed {
				t.Errorf("%d proofs were proposed, and %d committed", proposed, passed)
			}
			return passed
		}
		if n := submit(signProofs(alice, 2*throttledBurst)); n != 2*throttledBurst {
			t.Errorf("before any is limited %d pass", n)
		}

		limited := &fsm.Receipt{Code: pci.RejectRateLimited, Reason: "too many refused proofs of alice"}
		limited.Agent = &outcome.AgentStatus{Until: outcome.Time(now + 60_000)}
		ofAlice := alice.Sign("session.open", map[string]any{}, "")
		for _, c := range []struct {
			name string
			of   *fsmtest.Sender
			want int
		}{
			{"another agent", bob, 2 * throttledBurst},
			{"another key", thief, 2 * throttledBurst},
			{"the agent", alice, throttledBurst},
			{"the agent again", alice, 0},
		} {
			q.throttle.observeReceipt(ofAlice, limited) // each new entry lifts the limit
			if n := submit(signProofs(c.of, 2*throttledBurst)); n != c.want {
				t.Errorf("%s: %d pass, want %d", c.name, n, c.want)
			}
		}

		// Proofs in the ledger get their first receipt.
		known := signProofs(alice, 1)
		recorded[digestOf(t, known[0])] = fsm.Receipt{Digest: digestOf(t, known[0]), HasEntry: true, Index: 7}
		if outcomes, err := q.Submit(t.Context(), known); err != nil || !outcomes[0].Receipt.Repeated || outcomes[0].Receipt.Index != 7 {
			t.Errorf("sent again: %+v, %v", outcomes, err)
		}

		<-time.After(3 * time.Second)
		q.throttle.observeReceipt(ofAlice, limited) // must not refill the limiter
		if n := submit(signProofs(alice, throttledBurst)); n != 3*throttledPerSecond {
			t.Errorf("after 3 s %d pass", n)
		}

		<-time.After(time.Minute)
		if n := submit(signProofs(alice, 2*throttledBurst)); n != 2*throttledBurst {
			t.Errorf("once clear %d pass", n)
		}
	})
}

func TestThrottle_ObservesReceiptDespiteDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOpenRegistrationCluster(t)
		refusal := fsm.Receipt{Code: pci.RejectRateLimited}
		refusal.Agent = &outcome.AgentStatus{Until: outcome.Time(time.Now().Add(time.Hour).UnixMilli())}
		c.regions[0].respondToAllWith(refusal)

		ctx, hangUp := context.WithTimeout(t.Context(), commitTime/2)
		defer hangUp()
		_, err := c.queues[0].Submit(ctx, c.newProofs(1))
		<-time.After(commitTime)

		synctest.Wait()
		if limited := len(c.queues[0].throttle.agents); err == nil || limited != 1 {
			t.Errorf("the request ended with %v and %d agents are limited, want an error and 1", err, limited)
		}
	})
}
