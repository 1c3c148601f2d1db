package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"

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

// behindOneAddress is a host that sees all its peers at clientAddress.
type behindOneAddress struct{ host.Host }

func (h behindOneAddress) SetStreamHandler(id protocol.ID, handle network.StreamHandler) {
	h.Host.SetStreamHandler(id, func(s network.Stream) { handle(clientStream{s}) })
}

type clientStream struct{ network.Stream }

func (s clientStream) Conn() network.Conn { return clientConn{s.Stream.Conn()} }

type clientConn struct{ network.Conn }

func (clientConn) RemoteMultiaddr() ma.Multiaddr {
	return ma.StringCast("/ip4/" + clientAddress + "/tcp/1")
}

// castWithOneAddress returns a region with open registration, in which every key is a client.
func castWithOneAddress(t *testing.T) *cast {
	hosts := testhosts.InMemory(t, 3, 1)
	anybody := func(peer.ID) bool { return true }

	c := castOn(t, hosts, func(cfg *Config) {
		cfg.Host = behindOneAddress{cfg.Host}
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
	routes := map[string]struct {
		node   int
		libp2p bool
		hops   uint8 // a client can claim any
	}{
		"the leader":                   {node: leader},
		"a follower":                   {node: follower},
		"a member":                     {node: member},
		"the leader over libp2p":       {node: leader, libp2p: true},
		"a member over libp2p":         {node: member, libp2p: true},
		"the leader, posing as a node": {node: leader, libp2p: true, hops: hopsMax},
		"a follower, posing as a node": {node: follower, libp2p: true, hops: 1},
	}

	for name, route := range routes {
		for sender, patience := range map[string]time.Duration{"waits": time.Second, "hangs up": commitTime / 2} {
			t.Run(name+"/"+sender, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := castWithOneAddress(t)
					c.regions[leader].answerAll(falseAdoption)
					proofs := c.proofs(8)
					ctx, hangUp := context.WithTimeout(t.Context(), patience)
					defer hangUp()

					var err error
					if route.libp2p {
						request := &submitRequest{Proofs: proofs, Hops: route.hops}
						request.TimeoutMillis = patience.Milliseconds()
						_, err = call(ctx, c.connect(t, "stranger", route.node), c.Nodes[route.node].ID(), request)
					} else {
						_, err = c.queues[route.node].Submit(WithSource(ctx, clientAddress), proofs)
					}
					if answered := err == nil; answered != (patience > commitTime) {
						t.Fatalf("the first request ended with %v", err)
					}
					<-time.After(2 * commitTime)

					if !c.refusesClient(t, route.node) {
						t.Error("after 8 false adoptions, the address is not refused")
					}
					other := WithSource(t.Context(), "192.0.2.2")
					if _, err := c.queues[route.node].Submit(other, c.proofs(1)); err != nil {
						t.Errorf("another address is refused: %v", err)
					}
				})
			})
		}
	}
}

func TestTheThrottleLearnsFromASenderThatHangsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := castWithOneAddress(t)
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
			if debt := q.source(sourceOf(ctx), time.Now()).debt; debt != want {
				t.Errorf("%s: 16 of them cost %v, want %v", name, debt, want)
			}
		})
	}
}

func TestTheKeysOfOneAddressLeaveStreamsForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const forClients, perKey = 192, 64
		c := castWithOneAddress(t)

		for key := range forClients / perKey {
			client := c.connect(t, fmt.Sprint("key ", key), 0)
			for range perKey {
				stream, err := client.NewStream(t.Context(), c.Nodes[0].ID(), p2p.ProtocolSubmit)
				if err == nil {
					_, _ = stream.Write([]byte{0x80}) // the request never ends
				}
			}
		}
		<-time.After(time.Second)

		if open := c.queues[0].server.Stats().Open; open != forClients*3/4 {
			t.Errorf("one address holds %d of %d streams, want three quarters", open, forClients)
		}
	})
}
