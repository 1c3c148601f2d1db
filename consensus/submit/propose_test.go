package submit

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// A single proof is proposed at once. While entries are being committed, new proofs share the next ones.
func TestPropose_BatchesConcurrentProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency, count = 2 * time.Millisecond, 5000
		r, committed := newSingleVoterRegion(), 0
		r.setProposeHook(func(context.Context, int) error {
			<-time.After(latency)
			return nil
		})
		var mu sync.Mutex
		q := newLeaderQueue(r, Config{Committed: func(proofs int, took time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			committed += proofs
			if took < latency {
				t.Errorf("an entry was committed within %v", took)
			}
		}})

		raw := newProofsOfAgent("agent", count)
		start := time.Now()
		if _, err := q.Submit(t.Context(), raw[:1]); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > latency {
			t.Errorf("one proof alone took %v", took)
		}

		var wg sync.WaitGroup
		for i := range raw[1:] {
			wg.Go(func() {
				if _, err := q.Submit(t.Context(), raw[i+1:i+2]); err != nil {
					t.Error(err)
				}
			})
		}

		wg.Wait()
		sizes := r.entrySizes()
		if committed != count || len(sizes) > 30 || slices.Max(sizes) > fsm.BatchProofsMax {
			t.Errorf("%d proofs in %d entries %v, want %d in about 20", committed, len(sizes), sizes, count)
		}
	})
}

// While other entries are being committed, a proof waits until half of those in flight are ready.
func TestPropose_WaitsForHalfOfAdmittedProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, committed := newSingleVoterRegion(), make(chan struct{})
		r.setProposeHook(func(context.Context, int) error {
			<-committed
			return nil
		})
		q := newLeaderQueue(r, Config{})
		var wg sync.WaitGroup
		for _, raw := range newProofsOfAgent("agent", 20) {
			wg.Go(func() {
				if _, err := q.Submit(t.Context(), [][]byte{raw}); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}

		if got, want := r.entrySizes(), []int{1, 1, 1, 2, 4, 8}; !slices.Equal(got, want) {
			t.Errorf("entries of %v proofs, want %v", got, want)
		}

		close(committed)
		wg.Wait()
	})
}

// With distant voters, waiting for others adds less than half of a round trip on average, at any rate.
func TestPropose_AddsLittleLatencyWithDistantVoters(t *testing.T) {
	const roundTrip, count = 50 * time.Millisecond, 300
	raw := newProofsOfAgent("agent", count)
	for _, every := range []time.Duration{40 * time.Millisecond, 5 * time.Millisecond, 500 * time.Microsecond} {
		synctest.Test(t, func(t *testing.T) {
			r := newSingleVoterRegion()
			r.setProposeHook(func(context.Context, int) error { <-time.After(roundTrip); return nil })
			q := newLeaderQueue(r, Config{})
			var total atomic.Int64
			var wg sync.WaitGroup
			for i := range raw {
				wg.Go(func() {
					began := time.Now()
					if _, err := q.Submit(t.Context(), raw[i:i+1]); err != nil {
						t.Error(err)
					}
					total.Add(int64(time.Since(began)))
				})
				<-time.After(every)
			}

			wg.Wait()
			if mean := time.Duration(total.Load() / count); mean < roundTrip || mean > roundTrip*3/2 {
				t.Errorf("a proof every %v: it took %v on average, want 1 to 1.5 round trips of %v",
					every, mean, roundTrip)
			}
		})
	}
}

// If a submission needs several log entries, its proofs stay in order.
func TestPropose_KeepsOrderAcrossEntries(t *testing.T) {
	r := newSingleVoterRegion()
	q := newLeaderQueue(r, Config{})
	agent := fsmtest.New(1, 1).Agent("agent", startMillis)
	var raw [][]byte
	for i := range 40 {
		raw = append(raw, agent.Sign("note", map[string]any{"text": strings.Repeat("x", 30<<10), "number": i}, "").Canonical())
	}

	raw[7] = withBadSignature(raw[7])
	outcomes, err := q.Submit(t.Context(), raw)
	if err != nil {
		t.Fatal(err)
	}
	if sizes := r.entrySizes(); len(sizes) < 3 {
		t.Fatalf("entries of %v proofs: the test does not test", sizes)
	}

	logged := slices.Concat(r.proposedEntries()...)
	for i, o := range outcomes {
		if i == 7 {
			if o.Reject == nil {
				t.Error("a forged proof was committed")
			}
			continue
		}
		if string(logged[0].Canonical()) != string(raw[i]) || o.Receipt.Digest != logged[0].Digest() {
			t.Fatalf("proof %d is not the next in the log, or has another's receipt", i)
		}
		logged = logged[1:]
	}
}

// A proof with a document gets a log entry of its own.
func TestPropose_GivesAdoptionOwnEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 1)
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
		err := access.SetDocument(fed.Document)
		if err != nil {
			t.Fatal(err)
		}

		r, gate := newSingleVoterRegion(), make(chan struct{})
		r.stampHook = func(context.Context) error { // block all entries except the first
			if len(r.proposedEntries()) > 0 {
				<-gate
			}
			return nil
		}

		q := newLeaderQueue(r, Config{Access: access})
		document, operator := make([]byte, federation.DocumentBytesMax), fed.Operator("a", startMillis)
		var wg sync.WaitGroup
		for _, proofs := range []int{1, 2, -1, -1, 1} {
			wg.Go(func() {
				var err error
				if proofs > 0 {
					_, err = q.Submit(t.Context(), newProofsOfAgent("agent", proofs))
				} else {
					_, err = q.Adopt(t.Context(), operator.Sign(action.FederationAdopt, map[string]any{}, "").Canonical(), document)
				}
				if err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}

		if q.admittedBytes < 2*len(document) {
			t.Errorf("%d bytes are on their way: the documents do not count", q.admittedBytes)
		}

		close(gate)
		wg.Wait()
		if sizes := r.entrySizes(); !slices.Equal(sizes, []int{1, 2, 1, 1, 1}) || len(r.documents) != 2 {
			t.Errorf("entries of %v proofs with %d documents", sizes, len(r.documents))
		}
	})
}

// Proofs that wait for a log entry are dropped when their sender leaves, and refused when leadership ends. Proofs in
// the log are not affected.
func TestPropose_DropsWaitingProofsOnCancelOrLostLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSingleVoterRegion()
		deposed := fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrNotLeader)
		r.stampHook = func(ctx context.Context) error {
			if len(r.proposedEntries()) < inFlightEntriesMax {
				return nil
			}
			return deposed
		}

		commit := make(chan struct{})
		r.setProposeHook(func(context.Context, int) error { <-commit; return nil })
		q := newLeaderQueue(r, Config{retryTimeout: time.Nanosecond, attemptTimeout: time.Hour})
		raw := slices.Collect(slices.Chunk(newProofsOfAgent("agent", (inFlightEntriesMax+2)*entryProofsThreshold), entryProofsThreshold))
		ctx, leave := context.WithCancel(t.Context())
		errs := make([]error, len(raw))
		var wg sync.WaitGroup
		for i := range raw {
			of := t.Context()
			if i == 0 || i == inFlightEntriesMax {
				of = ctx
			}
			wg.Go(func() { _, errs[i] = q.Submit(of, raw[i]) })
			synctest.Wait()
		}

		leave()
		synctest.Wait()
		check.ErrorIs(t, errs[0], region.ErrUnknownOutcome, context.Canceled)
		check.ErrorIs(t, errs[inFlightEntriesMax], region.ErrNotCommitted, context.Canceled)
		close(commit)
		wg.Wait()
		for _, err := range errs[1:inFlightEntriesMax] {
			if err != nil {
				t.Errorf("in the log, and not acknowledged: %v", err)
			}
		}

		check.ErrorIs(t, errs[inFlightEntriesMax+1], deposed)
		if n := len(r.proposedEntries()); n != inFlightEntriesMax {
			t.Errorf("%d entries, want %d", n, inFlightEntriesMax)
		}
	})
}

// The leader accepts any JSON form, and passes the decoded proof to its state machine. The other voters must decode the
// same proof from the log.
func TestPropose_DecodedProofEqualsCanonicalForm(t *testing.T) {
	for _, raw := range append(newProofsOfAgent("agent", 3), []byte(" \n"+string(newProofsOfAgent("é", 1)[0]))) {
		spaced := []byte(strings.ReplaceAll(string(raw), `":`, "\" :\t"))
		e, _, err := attachment.Open(spaced)
		if err != nil {
			t.Fatal(err)
		}
		same, err := pci.DecodeCanonical(e.Canonical())
		if err != nil || !reflect.DeepEqual(same, e) {
			t.Errorf("%s is decoded in another way than its canonical form: %v", spaced, err)
		}
	}
}

func TestPropose_OnlyOperatorsUseDiskReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorded := map[[32]byte]bool{}
		c := newTestCluster(t, 3, 1, func(cfg *Config) {
			cfg.retryTimeout = time.Second
			cfg.Recorded = func(digest [32]byte) (fsm.Receipt, error) {
				if !recorded[digest] {
					return fsm.Receipt{}, fsm.ErrNotFound
				}
				return fsm.Receipt{Digest: digest, HasEntry: true, Index: 7}, nil
			}
		})
		c.setLeader(0)
		leader := c.regions[0]
		leader.diskErr = &region.OverloadedError{RetryAfter: time.Second, Cause: region.ErrDiskLow}

		byOperator := func(millis int64) []byte { return signProofs(c.Fed.Operator("a", millis), 1)[0] }
		byAgent := c.newProofs(1)[0]
		current, replayed := byOperator(startMillis), byOperator(startMillis+1)
		recorded[digestOf(t, replayed)] = true

		for _, test := range []struct {
			name     string
			proofs   [][]byte
			want     error
			proposed bool // only the proof "current" may be
		}{
			{"an operator", [][]byte{current}, nil, true},
			{"an agent", [][]byte{byAgent}, region.ErrDiskLow, false},
			{"an operator of another region", signProofs(fsmtest.New(2, 1).Operator("b", startMillis), 1), region.ErrDiskLow, false},
			{"a forged signature", [][]byte{withBadSignature(current)}, nil, false},
			{"a replay", [][]byte{replayed}, nil, false},
			{"a replay of a pruned proof", [][]byte{byOperator(startMillis - 3_600_000)}, region.ErrDiskLow, false},
			{"an agent around an operator", [][]byte{byAgent, current, byAgent}, region.ErrUnknownOutcome, true},
		} {
			// The nodes are the leader, two followers and a read replica.
			for node, q := range c.queues {
				c.queues[0].reserveUses.Remove(digestOf(t, current)) // the fake region records nothing
				before := len(leader.proposedEntries())
				_, err := q.Submit(t.Context(), test.proofs)
				proposed := slices.Concat(leader.proposedEntries()[before:]...)

				hasOthers := slices.ContainsFunc(proposed, func(e *pci.Envelope) bool { return e.Digest() != digestOf(t, current) })
				if !errors.Is(err, test.want) || (len(proposed) > 0) != test.proposed || hasOthers {
					t.Errorf("%s through node %d: got %v and %d proposed proofs (of others: %t), want %v and proposed: %t",
						test.name, node, err, len(proposed), hasOthers, test.want, test.proposed)
				}
			}
		}

		results, err := c.queues[0].Submit(t.Context(), [][]byte{replayed})
		if err != nil || !results[0].Receipt.Repeated || results[0].Receipt.Index != 7 {
			t.Errorf("an operator's retry gets %+v, %v; want its original receipt", results, err)
		}
	})
}

func TestPropose_CopiesOfOneProofCannotFillDiskReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, func(cfg *Config) {
			cfg.retryTimeout = time.Second
			cfg.Recorded = func([32]byte) (fsm.Receipt, error) { return fsm.Receipt{}, fsm.ErrNotFound }
		})
		c.setLeader(0)
		leader := c.regions[0]
		leader.diskErr = &region.OverloadedError{RetryAfter: time.Second, Cause: region.ErrDiskLow}

		proofs := signProofs(c.Fed.Operator("a", startMillis), 1)
		for range reserveUsesMax {
			check.Must(c.queues[0].Submit(t.Context(), proofs))
		}

		_, err := c.queues[0].Submit(t.Context(), proofs)
		check.ErrorIs(t, err, region.ErrDiskLow)
	})
}

// Every other region votes for each checkpoint, so an unregistered sender must not be able to cause one.
func TestPropose_SealsOnlyForRegisteredWaitingClient(t *testing.T) {
	for _, c := range []struct {
		account   string
		isWaiting bool
		want      int64
	}{
		{"agent a", true, 1},
		{"agent a", false, 0},
		{"", true, 0}, // an unknown sender, or a replay
		{selfRegisteredAccount, true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var seals atomic.Int64
			cluster := newTestCluster(t, 1, 0, func(cfg *Config) {
				cfg.SealAfterProposal = func() { seals.Add(1) }
				cfg.Screen = func([]*pci.Envelope) (Screening, error) {
					return Screening{Accounts: []string{c.account}}, nil
				}
			})
			cluster.setLeader(0)

			ctx := t.Context()
			if c.isWaiting {
				ctx = WithWaitingClient(ctx)
			}
			_, err := cluster.queues[0].Submit(ctx, cluster.newProofs(1))
			check.NoError(t, err)

			synctest.Wait()
			if got := seals.Load(); got != c.want {
				t.Errorf("account %q, waiting %v: %d seals, want %d", c.account, c.isWaiting, got, c.want)
			}
		})
	}
}
