package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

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

// A submission must have the same outcomes in the same order on the leader and on other nodes. Refused proofs must not
// reach the region, and only the leader verifies signatures.
func TestSubmit_VerifiesOnlyOnLeaderAndKeepsOrder(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, 3, 1, nil)
				c.setLeader(0)
				raw := c.newProofs(5)
				raw[1] = withBadSignature(raw[1])
				raw[3] = []byte(`{"version":`)
				spaced := append([]byte(" \n"), raw[4]...) // not canonical, because nodes must forward the same bytes
				raw[4] = spaced
				outcomes, err := c.queues[from].Submit(t.Context(), raw)
				if err != nil {
					t.Fatal(err)
				}

				want := []pci.Code{pci.Success, pci.RejectSignature, pci.Success, pci.RejectSchema, pci.Success}
				if got := resultCodes(outcomes); !slices.Equal(got, want) {
					t.Fatalf("outcomes %v, want %v", got, want)
				}

				for _, i := range []int{0, 2, 4} {
					if outcomes[i].Receipt.Digest != digestOf(t, raw[i]) {
						t.Errorf("receipt %d is another proof's", i)
					}
				}

				if calls := c.regions[0].proposedEntries(); len(calls) != 1 || len(calls[0]) != 3 {
					t.Errorf("the region was proposed %v", calls)
				}

				for i, n := range c.counters {
					want := int64(0)
					if i == 0 {
						want = 4
					}
					if got := n.verified.Load(); got != want {
						t.Errorf("node %d verified %d proofs, want %d", i, got, want)
					}
				}
			})
		})
	}
}

func TestSubmit_EndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, func(cfg *Config) { cfg.retryTimeout = time.Minute })
		ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Millisecond, errors.New("the caller went away"))
		defer cancel()
		began := time.Now()
		_, err := c.queues[0].Submit(ctx, c.newProofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted, context.Cause(ctx))
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("ended after %v", took)
		}
	})
}

func TestSubmit_ReturnsOverloadWithoutRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for try := range 4 {
			from, lowDisk := try%2, try >= 2
			c := newTestCluster(t, 3, 0, nil)
			c.setLeader(0)
			overloadErr := &region.OverloadedError{RetryAfter: 1234 * time.Millisecond}
			if lowDisk {
				overloadErr.Cause = fmt.Errorf("%w: 7 MiB free", region.ErrDiskLow)
			}

			c.regions[0].setProposeHook(func(context.Context, int) error { return overloadErr })
			_, err := c.queues[from].Submit(t.Context(), c.newProofs(1))
			check.ErrorIs(t, err, region.ErrOverloaded)
			var over *region.OverloadedError
			if !errors.As(err, &over) || over.RetryAfter != 1234*time.Millisecond || errors.Is(err, region.ErrDiskLow) != lowDisk {
				t.Errorf("node %d: %v does not say when to come back, or why", from, err)
			}
			if lowDisk && !strings.Contains(over.Reason(), "7 MiB free") {
				t.Errorf("node %d: the reason is %q", from, over.Reason())
			}
			if n := len(c.regions[0].proposedEntries()); n != 1 {
				t.Errorf("node %d: an overloaded leader was asked %d times", from, n)
			}
		}
	})
}

func TestSubmit_EnforcesSizeLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, func(cfg *Config) { cfg.attemptTimeout = time.Minute })
		c.setLeader(0)
		full := c.newProofs(ProofsMax)
		for _, from := range []int{0, 1} {
			outcomes, err := c.queues[from].Submit(t.Context(), full)
			if err != nil || len(outcomes) != ProofsMax {
				t.Fatalf("node %d: %d outcomes, %v", from, len(outcomes), err)
			}

			_, err = c.queues[from].Submit(t.Context(), append(slices.Clone(full), full[0]))
			check.ErrorIs(t, err, ErrTooLarge)
			big := make([][]byte, 8)
			for i := range big {
				big[i] = bytes.Repeat([]byte(" "), 1<<20)
			}

			if outcomes, err := c.queues[from].Submit(t.Context(), big); err != nil || outcomes[0].Reject == nil {
				t.Fatalf("node %d: %d bytes of nothing: %v, %v", from, BytesMax, outcomes, err)
			}

			big[0] = append(big[0], ' ')
			_, err = c.queues[from].Submit(t.Context(), big)
			check.ErrorIs(t, err, ErrTooLarge)
			if outcomes, err := c.queues[from].Submit(t.Context(), nil); err != nil || len(outcomes) != 0 {
				t.Errorf("nothing gave %v, %v", outcomes, err)
			}
		}

		// The limits must also hold for a peer that ignores them.
		for name, proofs := range map[string][][]byte{"none": nil, "too many": append(slices.Clone(full), full[0])} {
			f := sendForFailure(t, c, &submitRequest{Proofs: proofs, Hops: 1})
			if f == nil || f.Code != failTooLarge {
				t.Errorf("%s: answered %+v", name, f)
			}
		}
	})
}

func TestQueue_CloseEndsAllSubmissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, func(cfg *Config) { cfg.attemptTimeout, cfg.retryTimeout = time.Minute, time.Minute })
		c.setLeader(0)
		c.regions[0].setProposeHook(func(context.Context, int) error {
			<-t.Context().Done()
			return region.ErrUnknownOutcome
		})
		done := make(chan error, 3) // so few proofs do not wait for each other
		for range cap(done) {
			raw := c.newProofs(1)
			go func() {
				_, err := c.queues[0].Submit(context.WithoutCancel(t.Context()), raw)
				done <- err
			}()
		}
		check.Eventually(t, 5*time.Second, "all submissions to be in log entries", func() bool {
			q := c.queues[0]
			q.mu.Lock()
			defer q.mu.Unlock()
			return q.admittedProofs == cap(done) && q.inFlightEntries > 0 && q.unverifiedProofs == 0 && q.busyWorkers == 0 && len(q.readyToPropose) == 0
		})

		if err := c.queues[0].Close(); err != nil {
			t.Fatal(err)
		}

		for range cap(done) {
			check.ErrorIs(t, <-done, region.ErrUnknownOutcome, region.ErrClosed)
		}

		if n := c.queues[0].admittedProofs; n != 0 {
			t.Errorf("%d proofs are still on their way", n)
		}

		_, err := c.queues[0].Submit(t.Context(), c.newProofs(1))
		check.ErrorIs(t, err, region.ErrClosed, region.ErrNotCommitted)
	})
}

var _ Region = (*region.Region)(nil)

func TestFinishProofs_CombinesOutcomes(t *testing.T) {
	refused, lost := region.NotCommitted(region.ErrNotLeader), region.UnknownOutcome(raft.ErrLeadershipLost)
	for name, c := range map[string]struct {
		outcomes         []error
		certain, unknown bool
	}{
		"all committed":              {[]error{nil, nil}, false, false},
		"none committed":             {[]error{refused, refused}, true, false},
		"first yes, then no":         {[]error{nil, refused}, false, true},
		"first no, then yes":         {[]error{refused, nil}, false, true},
		"first no, then unknown":     {[]error{refused, lost}, false, true},
		"first unknown, then no":     {[]error{lost, refused}, false, true},
		"first yes, then unknown":    {[]error{nil, lost}, false, true},
		"overloaded is not in there": {[]error{&region.OverloadedError{}}, true, false},
	} {
		s := &submission{raw: make([][]byte, len(c.outcomes)), remainingProofs: len(c.outcomes), done: make(chan struct{})}
		for _, o := range c.outcomes {
			s.finishProofs(1, o)
		}

		select {
		case <-s.done:
		default:
			t.Errorf("%s: not done", name)
		}

		if errors.Is(s.err, region.ErrNotCommitted) != c.certain || errors.Is(s.err, region.ErrUnknownOutcome) != c.unknown {
			t.Errorf("%s: settled with %v, want ErrNotCommitted %v, ErrUnknownOutcome %v",
				name, s.err, c.certain, c.unknown)
		}
	}
}

// A chain keeps its order although it is forwarded, verified by several workers, and split into Raft entries. If an
// entry in the middle is lost, the same envelopes close the hole.
func TestSubmit_ChainKeepsOrder(t *testing.T) {
	for _, lost := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			const inputBytes = 32 << 10
			c := newTestCluster(t, 1, 1, nil)
			c.setLeaderWithStateMachine(t, 0)
			c.regions[0].setProposeHook(func(_ context.Context, call int) error {
				<-time.After(time.Duration(call) * time.Millisecond) // Raft applies entries in order
				if call == lost {
					return region.NotCommitted(errors.New("lost"))
				}
				return nil
			})

			raw := signSessionSteps(c.Fed.Agent("agent-1", startMillis), "s", 2*fsm.BatchBytesMax/inputBytes+8, inputBytes)
			outcomes, err := c.queues[1].Submit(t.Context(), raw)
			if lost > 0 && errors.Is(err, region.ErrUnknownOutcome) {
				outcomes, err = c.queues[1].Submit(t.Context(), raw)
			}
			if entries := len(c.regions[0].proposedEntries()); err != nil || entries < 3 {
				t.Fatalf("entry %d lost: %v after %d Raft entries, want at least 3", lost, err, entries)
			}

			for i, o := range outcomes {
				if !o.Receipt.Accepted() || o.Receipt.Index != outcomes[0].Receipt.Index+int64(i) {
					t.Fatalf("entry %d lost: step %d is entry %d: %s", lost, i, o.Receipt.Index, o.Receipt.Message())
				}
			}
		})
	}
}

// newProofWithAttachment returns a proof whose reason is in an attachment.
func (c *testCluster) newProofWithAttachment(t *testing.T, attached attachment.Attachment) []byte {
	t.Helper()
	d, err := attached.Digest()
	if err != nil {
		t.Fatal(err)
	}
	e := c.agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s", "reason": d.Fields()}, "")
	return attachment.Join(e.Canonical(), []attachment.Attachment{attached})
}

// TestSubmit_ProposesAttachmentsFromAnyNode checks that attachments reach the leader from any node, and are proposed
// with their proofs. If an attachment does not match its digest, the proof is rejected.
func TestSubmit_ProposesAttachmentsFromAnyNode(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, 3, 1, nil)
				c.setLeader(0)
				leader, attached := c.regions[0], attachment.Attachment{Text: "a good reason"}

				raw := [][]byte{
					c.newProofWithAttachment(t, attached), c.newProofs(1)[0],
					bytes.Replace(c.newProofWithAttachment(t, attached), []byte("a good"), []byte("a best"), 1),
				}
				outcomes, err := c.queues[from].Submit(t.Context(), raw)
				if err != nil || outcomes[0].Reject != nil || outcomes[1].Reject != nil || outcomes[2].Reject == nil || outcomes[2].Reject.Code != pci.RejectSchema {
					t.Fatalf("Submit = %+v, %v; want two receipts and a SCHEMA rejection", outcomes, err)
				}
				got := string(attachment.AppendList(nil, leader.attachments))
				if want := string(attachment.AppendList(nil, []attachment.Attachment{attached})); got != want {
					t.Errorf("the region keeps %s, want %s", got, want)
				}
			})
		})
	}
}

// A document of any size must reach the leader from any node, together with its proof. It gets into the log only if an
// operator sent it.
func TestAdopt_ProposesDocumentOnlyForOperator(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, 3, 1, nil)
				c.setLeader(0)
				document := bytes.Repeat([]byte("d"), federation.DocumentBytesMax)
				proof := c.Fed.Operator("a", startMillis).Sign(action.FederationAdopt, c.Fed.Next(fsmtest.Stricter).Adopts(), "")
				o, err := c.queues[from].Adopt(t.Context(), proof.Canonical(), document)
				if err != nil || o.Reject != nil || o.Receipt.Digest != proof.Digest() {
					t.Fatalf("outcome %+v, %v", o, err)
				}

				leader := c.regions[0]
				if len(leader.documents) != 1 || !bytes.Equal(leader.documents[0], document) {
					t.Fatalf("%d documents came to the leader", len(leader.documents))
				}

				theirs := c.agent.Sign(action.FederationAdopt, c.Fed.Next(fsmtest.Stricter).Adopts(), "")
				if o, err := c.queues[from].Adopt(t.Context(), theirs.Canonical(), document); err != nil || o.Reject != nil {
					t.Fatalf("an agent's: %+v, %v", o, err)
				}
				if calls := leader.proposedEntries(); len(leader.documents) != 1 || len(calls) != 2 || calls[1][0].Digest() != theirs.Digest() {
					t.Errorf("an agent's document was proposed: %d documents in %d calls",
						len(leader.documents), len(calls))
				}
				if o, err := c.queues[from].Adopt(t.Context(), withBadSignature(proof.Canonical()), document); err != nil || o.Reject == nil || o.Reject.Code != pci.RejectSignature {
					t.Errorf("a forged one: %+v, %v", o, err)
				}

				for name, queue := range c.queues {
					if queue.admittedProofs != 0 {
						t.Errorf("node %d holds %d", name, queue.admittedProofs)
					}
				}
			})
		})
	}
}

func TestAdopt_EnforcesLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, nil)
		c.setLeader(0)
		raw := c.newProofs(2)
		for _, from := range []int{0, 1} {
			if _, err := c.queues[from].Adopt(t.Context(), raw[0], make([]byte, federation.DocumentBytesMax+1)); err == nil {
				t.Error("a document of more than the limit was taken")
			} else {
				check.ErrorIs(t, err, ErrTooLarge)
			}
		}

		for hops, request := range []submitRequest{
			{Proofs: raw[:1], Document: make([]byte, federation.DocumentBytesMax+1), Hops: 1},
			{Proofs: raw, Document: []byte("d"), Hops: 1},
			{Document: []byte("d"), Hops: 1},
		} {
			var response submitResponse
			if err := p2p.Call(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, &request, &response); err != nil {
				t.Fatal(err)
			}
			if response.Failure == nil || response.Failure.Code != failTooLarge {
				t.Errorf("request %d was answered %+v", hops, response)
			}
		}

		// A request must have room for the largest document and proof.
		b, err := p2p.Marshal(&submitRequest{
			Proofs:        [][]byte{make([]byte, pci.EnvelopeBytesMax)},
			Document:      make([]byte, federation.DocumentBytesMax),
			Hops:          1,
			TimeoutMillis: 1 << 60,
		})
		if err != nil || len(b)+1 > submitRequestBytesMax {
			t.Errorf("%d bytes, at most %d: %v", len(b), submitRequestBytesMax, err)
		}
	})
}

// TestQueue_LosesNoWakeupUnderRandomLoad: no timer wakes the queue, so each event must start the next step. Senders
// arrive in bursts, send bad proofs and give up, and commits take different times. All others must get a result at the
// first attempt.
func TestQueue_LosesNoWakeupUnderRandomLoad(t *testing.T) {
	seed := check.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	raw := newProofsOfAgent("agent", batchProofsMax+1)
	for range 30 {
		synctest.Test(t, func(t *testing.T) {
			r := newSingleVoterRegion()
			r.setProposeHook(func(_ context.Context, call int) error {
				<-time.After(time.Duration(call*7%10) * time.Millisecond)
				return nil
			})
			q := newLeaderQueue(r, Config{workers: 1 + rng.IntN(4), retryTimeout: time.Nanosecond})
			q.verifyBatch = func(batch []*pci.Envelope) []error {
				<-time.After(time.Duration(len(batch)) * 30 * time.Microsecond)
				return make([]error, len(batch))
			}
			var wg sync.WaitGroup
			for i := range 30 {
				proofs, timeout := raw[:[]int{1, 1, 1, 2, batchProofsMin + 1, len(raw)}[rng.IntN(6)]], time.Hour
				switch rng.IntN(5) {
				case 0:
					proofs = [][]byte{[]byte("not a proof")}
				case 1:
					timeout = time.Duration(rng.IntN(3000)) * time.Microsecond
				}

				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					began := time.Now()
					_, err := q.submit(ctx, sourceName{fmt.Sprint(i % 7), true}, proofs, nil)
					if _, overloaded := errors.AsType[*region.OverloadedError](err); err != nil && !overloaded && ctx.Err() == nil || time.Since(began) > time.Second {
						t.Errorf("submission %d with %d proofs: %v after %v", i, len(proofs), err, time.Since(began))
					}
				})

				<-time.After(time.Duration(rng.IntN(3)) * time.Millisecond)
			}

			wg.Wait()
			<-time.After(time.Second) // for the commits that nobody waits for
			if len(r.entrySizes()) == 0 {
				t.Error("nothing was proposed")
			}
		})
	}
}

func TestNew_RequiresAnalyzerAndScreen(t *testing.T) {
	for _, cfg := range []Config{{Analyzer: &fakeAnalyzer{}}, {Screen: screenByName}} {
		if _, err := New(cfg); err == nil {
			t.Error("a queue has started that cannot analyze calls")
		}
	}
}
