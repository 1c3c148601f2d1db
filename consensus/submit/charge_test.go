package submit

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/pci"
)

const (
	clientAddress = "192.0.2.1"
	commitTime    = 100 * time.Millisecond
)

// respondToAllWith makes the region give each proof a receipt after commitTime.
func (r *fakeRegion) respondToAllWith(receipt fsm.Receipt) {
	r.apply = func(command []byte) ([]fsm.Receipt, error) {
		<-time.After(commitTime)
		return slices.Repeat([]fsm.Receipt{receipt}, bytes.Count(command, []byte(`"envelope_id":`))), nil
	}
}

// rejectsClient reports whether a node refuses the next proof from clientAddress.
func (c *testCluster) rejectsClient(t *testing.T, node int) bool {
	_, err := c.queues[node].Submit(WithSource(t.Context(), clientAddress), c.newProofs(1))
	_, refused := errors.AsType[*region.OverloadedError](err)
	return refused
}

func TestCharge_AppliesOnEveryRouteDespiteDisconnect(t *testing.T) {
	const leader, follower, readReplica = 0, 1, 3
	invalidAdoption := fsm.Receipt{Code: pci.RejectQuorumFailed, Reason: children.ReasonAdoption}
	nodes := map[string]int{"the leader": leader, "a follower": follower, "a read replica": readReplica}

	for name, node := range nodes {
		for sender, timeout := range map[string]time.Duration{"waits": time.Second, "hangs up": commitTime / 2} {
			t.Run(name+"/"+sender, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newOpenRegistrationCluster(t)
					c.regions[leader].respondToAllWith(invalidAdoption)
					proofs := c.newProofs(8)
					ctx, hangUp := context.WithTimeout(t.Context(), timeout)
					defer hangUp()

					_, err := c.queues[node].Submit(WithSource(ctx, clientAddress), proofs)
					if succeeded := err == nil; succeeded != (timeout > commitTime) {
						t.Fatalf("the first request ended with %v", err)
					}
					<-time.After(2 * commitTime)

					if !c.rejectsClient(t, node) {
						t.Error("after 8 false adoptions, the address is not refused")
					}
					other := WithSource(t.Context(), "192.0.2.2")
					if _, err := c.queues[node].Submit(other, c.newProofs(1)); err != nil {
						t.Errorf("another address is refused: %v", err)
					}
				})
			})
		}
	}
}

func TestCharge_GrowsWithProofSize(t *testing.T) {
	const bytes = 8 * bytesPerCostUnit
	padded := append(newProofsOfAgent("agent", 1)[0], strings.Repeat(" ", bytes)...)[:bytes]

	for name, c := range map[string]struct {
		raw     []byte
		timeout time.Duration
	}{
		"a repeat":                       {padded, time.Second},
		"not a proof":                    {make([]byte, bytes), time.Second},
		"abandoned while it is verified": {padded, time.Microsecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newSingleVoterRegion()
			r.respondToAllWith(fsm.Receipt{HasEntry: true, Repeated: true})
			q := newLeaderQueue(r, Config{})
			q.verifyBatch = func(batch []*pci.Envelope) []error {
				<-time.After(time.Millisecond)
				return make([]error, len(batch))
			}

			ctx, hangUp := context.WithTimeout(WithSource(t.Context(), clientAddress), c.timeout)
			defer hangUp()
			_, _ = q.Submit(ctx, slices.Repeat([][]byte{c.raw}, 16))
			q.wg.Wait()

			const want = 16 * 8 * resubmittedCost
			if debt := q.getOrCreateSource(sourceNameFrom(ctx), time.Now()).debt; debt != want {
				t.Errorf("%s: 16 of them cost %v, want %v", name, debt, want)
			}
		})
	}
}

// TestCharge_BoundsProofsWithoutEntry checks the limit for proofs that are refused without a ledger entry. Anybody can
// sign such proofs with new keys, and each uses room in Raft's log.
func TestCharge_BoundsProofsWithoutEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			receipt fsm.Receipt
			want    int // accepted proofs, of 10,000 that one client sends at once
		}{
			"unknown agents": {fsm.Receipt{Code: pci.RejectRoleViolation}, badSignaturesBurst + 1},
			"beyond shared quota": {
				fsm.Receipt{Code: pci.RejectRateLimited, Reason: accounting.ReasonSharedQuota},
				badSignaturesBurst + 1,
			},
			"false adoptions": {fsm.Receipt{Code: pci.RejectQuorumFailed, Reason: children.ReasonAdoption}, 5},
			"on record":       {fsm.Receipt{HasEntry: true, Repeated: true}, 32*badSignaturesBurst + 1},
			"missed tips":     {fsm.Receipt{Code: pci.RejectStateMismatch}, 32*badSignaturesBurst + 1},
			"entries":         {fsm.Receipt{HasEntry: true}, 10_000},
		} {
			q := newLeaderQueue(newSingleVoterRegion(), Config{})
			passed := 0
			for range 10_000 {
				s, err := q.admit(sourceName{"192.0.2.1", true}, [][]byte{[]byte("x")}, nil)
				if err != nil {
					continue
				}
				passed++
				q.chargeOutcome(proofRef{s, 0}, &Result{Receipt: c.receipt})
				q.release(s)
			}

			if passed != c.want {
				t.Errorf("%s: %d pass, want %d", name, passed, c.want)
			}
		}
	})
}

func TestCharge_BrokenChainDoesNotLockOutClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, nil)
		c.setLeaderWithStateMachine(t, 0)
		ctx, agent := WithSource(t.Context(), "192.0.2.1"), c.Fed.Agent("agent-1", startMillis)
		agent.PolicyHash = "old"
		outcomes, err := c.queues[0].Submit(ctx, signSessionSteps(agent, "s", 2*badSignaturesBurst, 1))
		if err != nil || outcomes[0].Receipt.Code != pci.RejectPolicyMismatch || !outcomes[len(outcomes)-1].Receipt.MissedTip() {
			t.Fatalf("a chain under an old policy gives %d outcomes, %v; want one refusal, and missed tips after it",
				len(outcomes), err)
		}

		agent.Follow(c.Fed.Document)
		outcomes, err = c.queues[0].Submit(ctx, signSessionSteps(agent, "s", 2, 1))
		if err != nil || !outcomes[1].Receipt.Accepted() {
			t.Errorf("the next chain from that address gives %+v, %v", outcomes, err)
		}
	})
}
