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

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const (
	clientAddress = "192.0.2.1"
	commitTime    = 100 * time.Millisecond
)

// answerAll makes the region give each proof a receipt after commitTime.
func (r *fakeRegion) answerAll(receipt fsm.Receipt) {
	r.apply = func(command []byte) ([]fsm.Receipt, error) {
		<-time.After(commitTime)
		return slices.Repeat([]fsm.Receipt{receipt}, bytes.Count(command, []byte(`"envelope_id":`))), nil
	}
}

// castWithOpenRegistration returns a region with open registration, in which every key is a client.
func castWithOpenRegistration(t *testing.T) *cast {
	hosts := testhosts.InMemory(t, 3, 1)
	anybody := func(peer.ID) bool { return true }

	c := castOn(t, hosts, func(cfg *Config) {
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Raft: hosts.Nodes[0].RaftPeers, Client: anybody})
		if err := cfg.Access.SetDocument(hosts.Fed.Document); err != nil {
			t.Fatal(err)
		}
	})
	c.lead(0)
	return c
}

// connect returns a client with a new key that is connected to a node.
func (c *cast) connect(t *testing.T, key string, node int) host.Host {
	client := c.NewHost(t, fsmtest.Key(key))
	to := c.Nodes[node].Host
	if err := client.Connect(t.Context(), peer.AddrInfo{ID: to.ID(), Addrs: to.Addrs()}); err != nil {
		t.Fatal(err)
	}
	return client
}

// refusesClient reports whether a node refuses the next proof from clientAddress.
func (c *cast) refusesClient(t *testing.T, node int) bool {
	_, err := c.queues[node].Submit(WithSource(t.Context(), clientAddress), c.proofs(1))
	_, refused := errors.AsType[*region.OverloadedError](err)
	return refused
}

func TestASenderPaysOnEveryRouteEvenIfItHangsUp(t *testing.T) {
	const leader, follower, member = 0, 1, 3
	falseAdoption := fsm.Receipt{Code: pci.RejectQuorumFailed, Reason: children.ReasonAdoption}
	nodes := map[string]int{"the leader": leader, "a follower": follower, "a member": member}

	for name, node := range nodes {
		for sender, patience := range map[string]time.Duration{"waits": time.Second, "hangs up": commitTime / 2} {
			t.Run(name+"/"+sender, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := castWithOpenRegistration(t)
					c.regions[leader].answerAll(falseAdoption)
					proofs := c.proofs(8)
					ctx, hangUp := context.WithTimeout(t.Context(), patience)
					defer hangUp()

					_, err := c.queues[node].Submit(WithSource(ctx, clientAddress), proofs)
					if answered := err == nil; answered != (patience > commitTime) {
						t.Fatalf("the first request ended with %v", err)
					}
					<-time.After(2 * commitTime)

					if !c.refusesClient(t, node) {
						t.Error("after 8 false adoptions, the address is not refused")
					}
					other := WithSource(t.Context(), "192.0.2.2")
					if _, err := c.queues[node].Submit(other, c.proofs(1)); err != nil {
						t.Errorf("another address is refused: %v", err)
					}
				})
			})
		}
	}
}

func TestTheThrottleLearnsFromASenderThatHangsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := castWithOpenRegistration(t)
		refusal := fsm.Receipt{Code: pci.RejectRateLimited}
		refusal.Agent = &outcome.AgentStatus{Until: outcome.Time(time.Now().Add(time.Hour).UnixMilli())}
		c.regions[0].answerAll(refusal)

		ctx, hangUp := context.WithTimeout(t.Context(), commitTime/2)
		defer hangUp()
		_, err := c.queues[0].Submit(ctx, c.proofs(1))
		<-time.After(commitTime)

		synctest.Wait()
		if limited := len(c.queues[0].throttle.agents); err == nil || limited != 1 {
			t.Errorf("the request ended with %v and %d agents are limited, want an error and 1", err, limited)
		}
	})
}

func TestWorkWithoutAnEntryCostsByItsSize(t *testing.T) {
	const bytes = 8 * costBytes
	padded := append(proofsOf("agent", 1)[0], strings.Repeat(" ", bytes)...)[:bytes]

	for name, c := range map[string]struct {
		raw      []byte
		patience time.Duration
	}{
		"a repeat":                       {padded, time.Second},
		"not a proof":                    {make([]byte, bytes), time.Second},
		"abandoned while it is verified": {padded, time.Microsecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := alone()
			r.answerAll(fsm.Receipt{HasEntry: true, Repeated: true})
			q := queueOver(r, Config{})
			q.verifyBatch = func(batch []*pci.Envelope) []error {
				<-time.After(time.Millisecond)
				return make([]error, len(batch))
			}

			ctx, hangUp := context.WithTimeout(WithSource(t.Context(), clientAddress), c.patience)
			defer hangUp()
			_, _ = q.Submit(ctx, slices.Repeat([][]byte{c.raw}, 16))
			q.wg.Wait()

			const want = 16 * 8 * repeatedCost
			if debt := q.getOrCreateSource(sourceNameFrom(ctx), time.Now()).debt; debt != want {
				t.Errorf("%s: 16 of them cost %v, want %v", name, debt, want)
			}
		})
	}
}
