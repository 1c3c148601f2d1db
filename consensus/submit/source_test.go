package submit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAdmit_EnforcesInFlightLimits(t *testing.T) {
	full := make([][]byte, ProofsMax)
	heavy := [][]byte{make([]byte, BytesMax)}
	for name, test := range map[string]struct {
		raw      [][]byte
		ofSource int // submissions that one source may have at the same time
		ofAll    int
	}{
		"proofs": {full, inFlightProofsMax / sourceShare / ProofsMax, inFlightProofsMax / ProofsMax},
		"bytes":  {heavy, inFlightBytesMax / sourceShare / BytesMax, inFlightBytesMax / BytesMax},
	} {
		rejected := 0
		q := newLeaderQueue(newSingleVoterRegion(), Config{Overloaded: func(proofs int) { rejected += proofs }})
		var admitted []*submission
		admit := func(source string) error {
			s, err := q.admit(sourceName{name: source}, test.raw, nil)
			if err == nil {
				admitted = append(admitted, s)
			}
			return err
		}

		for s := range sourceShare {
			for i := range test.ofSource {
				if err := admit(fmt.Sprint(s)); err != nil {
					t.Fatalf("%s: submission %d of source %d: %v", name, i, s, err)
				}
			}
			check.ErrorIs(t, admit(fmt.Sprint(s)), region.ErrOverloaded, region.ErrNotCommitted)
		}

		check.ErrorIs(t, admit("one more"), region.ErrOverloaded)
		if len(admitted) != test.ofAll || rejected != (sourceShare+1)*len(test.raw) {
			t.Errorf("%s: %d submissions were admitted, want %d, and %d proofs turned away",
				name, len(admitted), test.ofAll, rejected)
		}

		for _, s := range admitted {
			q.release(s)
		}

		if err := admit("0"); err != nil {
			t.Errorf("%s: after all were released: %v", name, err)
		}

		q.release(admitted[len(admitted)-1])
		if len(q.sources) != 0 || q.admittedProofs != 0 || q.admittedBytes != 0 {
			t.Errorf("%s: %d sources, %d proofs, %d bytes are left", name, len(q.sources), q.admittedProofs, q.admittedBytes)
		}
	}
}

// The table of sources must stay within its limit, however many names there are.
func TestAdmit_BoundsSourceTable(t *testing.T) {
	q := newLeaderQueue(newSingleVoterRegion(), Config{})
	for i := range sourcesMax + 100 {
		s, err := q.admit(sourceName{fmt.Sprint(i), true}, [][]byte{[]byte("x")}, nil)
		if err != nil {
			t.Fatal(err)
		}
		s.source.addDebt(1, time.Now())
		q.release(s)
	}

	if n := len(q.sources); n > sourcesMax+1 {
		t.Errorf("%d sources are remembered, at most %d and the common one", n, sourcesMax)
	}
}

// Debt must fall with time.
func TestAdmit_DebtDecaysAndNeverRejectsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newLeaderQueue(newSingleVoterRegion(), Config{})

		// addDebt adds bad signatures to a source, if it is admitted.
		addDebt := func(name sourceName, bad int) error {
			s, err := q.admit(name, [][]byte{[]byte("x")}, nil)
			if err != nil {
				return err
			}
			s.source.addDebt(float64(bad), time.Now())
			q.release(s)
			return nil
		}

		client, node := sourceName{"a", true}, sourceName{"a", false}
		if err := addDebt(client, badSignaturesBurst+badSignaturesPerSec); err != nil {
			t.Fatal(err)
		}

		var over *region.OverloadedError
		if err := addDebt(client, 0); !errors.As(err, &over) || over.RetryAfter != time.Second {
			t.Fatalf("in debt: %v", err)
		}

		// A node that forwards proofs must never be refused because of its clients.
		for range 2 {
			if err := addDebt(node, 10*badSignaturesBurst); err != nil {
				t.Errorf("a peer was turned away: %v", err)
			}
		}

		<-time.After(over.RetryAfter)
		if err := addDebt(client, 0); err != nil {
			t.Fatalf("after the pause: %v", err)
		}
	})
}

// A client that sends bad signatures is refused on every node. The node that forwards its proofs and that node's other
// clients are not.
func TestAdmit_RejectsOnlyClientWithBadSignatures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, from := range []int{0, 1} {
			c := newTestCluster(t, 3, 0, nil)
			c.setLeader(0)
			bad := c.newProofs(badSignaturesBurst)
			for i := range bad {
				bad[i] = withBadSignature(bad[i])
			}

			evil, good := WithSource(t.Context(), "198.51.100.1"), WithSource(t.Context(), "192.0.2.1")
			for range 2 {
				if _, err := c.queues[from].Submit(evil, bad); err != nil {
					t.Fatal(err)
				}
			}

			_, err := c.queues[from].Submit(evil, c.newProofs(1))
			var over *region.OverloadedError
			if !errors.As(err, &over) || over.RetryAfter <= 0 || over.RetryAfter > badSignaturesBurst/badSignaturesPerSec*time.Second {
				t.Fatalf("node %d: after %d bad signatures: %v", from, 2*len(bad), err)
			}

			for _, ctx := range []context.Context{good, t.Context()} {
				if outcomes, err := c.queues[from].Submit(ctx, c.newProofs(1)); err != nil || outcomes[0].Reject != nil {
					t.Fatalf("node %d: another client: %v, %v", from, outcomes, err)
				}
			}
		}
	})
}

// A client sends a hundred times as many bad signatures as allowed, over several connections. The number that is
// verified must depend on the limit and not on what the client sends. All proofs of other clients must be accepted.
func TestAdmit_BoundsFloodOfBadSignatures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const senders, rounds, each = 8, 50, 64
		c := newTestCluster(t, 1, 0, nil)
		c.setLeader(0)
		queue := c.queues[0]
		bad := c.newProofs(each)
		for i := range bad {
			bad[i] = withBadSignature(bad[i])
		}

		began := time.Now()
		var flood sync.WaitGroup
		var sent, rejected atomic.Int64
		evil := WithSource(t.Context(), "198.51.100.1")
		for range senders {
			flood.Go(func() {
				for range rounds {
					sent.Add(each)
					var over *region.OverloadedError
					outcomes, err := queue.Submit(evil, bad)
					switch {
					case errors.As(err, &over):
						rejected.Add(each)
					case err != nil:
						t.Error(err)
					default:
						for _, o := range outcomes {
							if o.Reject == nil {
								t.Error("a bad signature was taken")
							}
						}
					}
				}
			})
		}

		honest := 0
		for _, ctx := range []context.Context{WithSource(t.Context(), "192.0.2.1"), t.Context()} {
			for range 50 {
				outcomes, err := queue.Submit(ctx, c.newProofs(1))
				if err != nil || outcomes[0].Reject != nil {
					t.Fatalf("an honest client: %+v, %v", outcomes, err)
				}
				honest++
			}
		}

		flood.Wait()

		// Proofs that were admitted before the limit was reached are also verified: one submission of each sender. The
		// debt also falls with time.
		allowed := int64(badSignaturesBurst) + senders*each + int64(time.Since(began).Seconds()+1)*(badSignaturesPerSec+each)
		verified := sent.Load() - rejected.Load()
		t.Logf("%d bad signatures were sent, %d were looked at, at most %d; %d honest proofs were decided",
			sent.Load(), verified, allowed, honest)
		if verified > allowed || verified < badSignaturesBurst {
			t.Errorf("%d of %d bad signatures were looked at, want %d to %d",
				verified, sent.Load(), badSignaturesBurst, allowed)
		}
		if sent.Load() < 50*badSignaturesBurst {
			t.Errorf("only %d were sent: the test does not test", sent.Load())
		}
	})
}
