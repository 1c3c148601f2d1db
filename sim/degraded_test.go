package sim

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	deadline "github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// degradedWorld is a world with parts that are slow or half reachable, but not dead. Its fields are nodes of region a.
type degradedWorld struct {
	*testbed
	t                       *testing.T
	leader, follower, third *world.Node
	replica                 *world.Node
}

func withDegradedWorld(t *testing.T, regions int, run func(t *testing.T, d *degradedWorld)) {
	t.Helper()
	shape := func(c *world.Config) {
		c.Regions = regions
		c.ReadReplicas = 1
		c.Configure = func(_ *world.Node, cfg *node.Config) { cfg.HTTP = node.HTTPInMemory }
	}

	withTestbed(t, shape, func(t *testing.T, w *testbed) {
		w.mustSubmit(t, "a", 1)
		w.sleepAndAudit(t, 5*time.Second)

		leader := w.Leader("a")
		others := slices.DeleteFunc(slices.Clone(w.Voters("a")), func(n *world.Node) bool { return n == leader })
		run(t, &degradedWorld{testbed: w, t: t, leader: leader, follower: others[0], third: others[1], replica: w.Nodes("a")[3]})
	})
}

// throttleLinks gives the streams between some nodes and all others the speed of the slowest supported link.
func (d *degradedWorld) throttleLinks(behind ...*world.Node) {
	d.Impair("slow link", func(from, to *world.Node, _ protocol.ID, _ time.Duration) (link memnet.Impairment) {
		if slices.Contains(behind, from) != slices.Contains(behind, to) {
			link.BytesPerSecond = deadline.BytesPerSecondMin
		}
		return link
	})
}

func (d *degradedWorld) signSessionOpens(count int) (proofs [][]byte) {
	for range count {
		d.Sessions++
		proofs = append(proofs, d.SignSessionOpen("a", fmt.Sprint("s", d.Sessions)))
	}
	return proofs
}

// submitBurst submits proofs in one request, and returns the index of the last.
func (d *degradedWorld) submitBurst(at *world.Node, count int) int64 {
	d.t.Helper()
	decided, err := at.Running().Submit(d.t.Context(), d.signSessionOpens(count))
	if err == nil {
		err = world.Refusal(decided[count-1], nil)
	}
	if err != nil {
		d.t.Fatalf("submit %d proofs at %s: %v", count, at.Name(), err)
	}
	return decided[count-1].Receipt.Index
}

// timeRead makes a linearizable read, and returns how long it took.
func (d *degradedWorld) timeRead(at *world.Node) time.Duration {
	d.t.Helper()
	began := time.Now()
	if err := at.Running().ReadCurrent(d.t.Context(), func(*fsm.View) error { return nil }); err != nil {
		d.t.Fatalf("read at %s: %v", at.Name(), err)
	}
	return time.Since(began)
}

// wantProblem checks what `bizra status` and `bizra doctor` say on a node. With "", they must name no problem.
func (d *degradedWorld) wantProblem(at *world.Node, want string) {
	d.t.Helper()
	inMemory := api.InMemory(func(string) http.Handler { return at.Running().Handler() })
	region, err := client.New(client.Config{URLs: []string{"http://node"}, HTTPClient: &http.Client{Transport: inMemory}})
	check.NoError(d.t, err)

	status, err := region.Status(d.t.Context())
	check.NoError(d.t, err)

	problems := status.Findings
	if !strings.Contains(fmt.Sprint(problems), want) || (want == "" && len(problems) > 0) {
		d.t.Errorf("%s names the problems %+v, want %q", at.Name(), problems, want)
	}
}

func (d *degradedWorld) awaitEntry(at *world.Node, index int64, limit time.Duration) {
	d.t.Helper()
	d.waitFor(d.t, limit, at.Name()+" to catch up", func() bool {
		return at.Running().Read(func(v *fsm.View) error {
			_, err := v.Entry(index)
			return err
		}) == nil
	})
}

func TestSlowLink_VoterCatchesUp(t *testing.T) {
	check.E2E(t)

	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		check.NoError(t, d.follower.Stop())
		var last int64
		for range 5 {
			last = d.submitBurst(d.leader, 300)
		}

		d.throttleLinks(d.follower)
		check.NoError(t, d.follower.Start(t.Context()))
		d.sleepAndAudit(t, 30*time.Second)
		d.wantProblem(d.leader, "entries behind")

		d.awaitEntry(d.follower, last, 2*time.Minute)
		d.sleepAndAudit(t, 5*time.Second)
		d.wantProblem(d.leader, "")

		// It also keeps up with a burst, now that Raft sends without waiting for responses.
		d.awaitEntry(d.follower, d.submitBurst(d.leader, 300), 25*time.Second)
	})
}

func TestSlowLink_ReadReplicaAndMirrorCatchUp(t *testing.T) {
	check.E2E(t)

	withDegradedWorld(t, 2, func(t *testing.T, d *degradedWorld) {
		d.throttleLinks(append([]*world.Node{d.replica}, d.Nodes("b")...)...)
		last := d.submitBurst(d.replica, 400)
		d.awaitEntry(d.replica, last, 2*time.Minute)
		d.awaitAttested(t, 2*time.Minute, "a", last)
	})
}

// A workstation sends its outbox in requests of up to a mebibyte.
func TestSlowLink_WorkstationSubmitsLargeBatch(t *testing.T) {
	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		workstation, err := d.Net.NewHost(p2p.HostKey(fsmtest.Key("workstation")))
		check.NoError(t, err)
		defer workstation.Close()

		check.NoError(t, workstation.Connect(t.Context(), peer.AddrInfo{ID: d.follower.ID, Addrs: d.follower.Host.Addrs()}))
		d.Net.Impair(func(from, to peer.ID, _ protocol.ID, _ time.Duration) (link memnet.Impairment) {
			if from == workstation.ID() || to == workstation.ID() {
				link.BytesPerSecond = deadline.BytesPerSecondMin
			}
			return link
		})

		region, err := client.New(client.Config{
			URLs:       []string{"http://" + d.follower.ID.String()},
			HTTPClient: &http.Client{Transport: p2p.NewHTTPTransport(workstation)},
			RetriesMax: -1,
		})
		check.NoError(t, err)
		defer region.Close()

		began := time.Now()
		results, err := region.SubmitAll(t.Context(), d.signSessionOpens(wire.BatchLinesMax))
		check.NoError(t, err)
		check.NoError(t, results[len(results)-1].Err())
		if took := time.Since(began); took < 35*time.Second {
			t.Errorf("the request took %v, want one that outlasts the plain limits of 30 s", took)
		}
	})
}

func TestPartition_IsolatedNodeEndsEventStreams(t *testing.T) {
	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		watch := func(at *world.Node) (status int, ended bool) {
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()

			response := httptest.NewRecorder()
			request := httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/events", http.NoBody)
			at.Running().Handler().ServeHTTP(response, request)
			return response.Code, ctx.Err() == nil
		}

		d.Partition("deaf", func(_, to *world.Node) bool { return to == d.follower })
		if status, ended := watch(d.follower); status != http.StatusOK || !ended {
			t.Errorf("an open stream: status %d, ended %v; want it to end", status, ended)
		}
		if status, _ := watch(d.follower); status != http.StatusServiceUnavailable {
			t.Errorf("a new stream: status %d, want 503, which sends the client to another node", status)
		}
		if status, ended := watch(d.leader); status != http.StatusOK || ended {
			t.Errorf("a stream of the leader: status %d, ended %v; want it to stay open", status, ended)
		}
	})
}

func TestSlowDisk_LeaderTransfersLeadership(t *testing.T) {
	check.E2E(t)

	for _, delay := range []time.Duration{300 * time.Millisecond, 2 * time.Second} {
		withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
			d.leader.Machine.WriteDelay.Store(int64(delay))
			defer d.leader.Machine.WriteDelay.Store(0)

			for began := time.Now(); time.Since(began) < 30*time.Second; d.sleepAndAudit(t, 200*time.Millisecond) {
				_, _ = d.Submit(t.Context(), d.follower) // it may time out until the leader changes
			}

			began := time.Now()
			d.submitBurst(d.follower, 1)
			if took := time.Since(began); took >= delay {
				t.Errorf("with writes of %v on one voter, a proof still takes %v, want less", delay, took)
			}
			d.wantProblem(d.follower, "The disk of "+d.leader.Name()+" is slow")
		})
	}
}

func TestSlowDisk_LeaderStaysIfAllAreSlow(t *testing.T) {
	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		for _, voter := range d.Voters("a") {
			voter.Machine.WriteDelay.Store(int64(260 * time.Millisecond))
		}

		term := d.leader.Running().RaftStatus().Term
		for range 20 {
			d.submitBurst(d.leader, 1)
			d.sleepAndAudit(t, 2*time.Second)
		}
		if now := d.leader.Running().RaftStatus().Term; now != term {
			t.Errorf("the term went from %d to %d, want no election", term, now)
		}
	})
}

// TestForward_LeavesSilentLeaderWithQueuedProofs: a follower has more proofs for the leader than concurrent calls.
func TestForward_LeavesSilentLeaderWithQueuedProofs(t *testing.T) {
	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		check.NoError(t, d.leader.Crash())

		var requests sync.WaitGroup
		for _, proof := range d.signSessionOpens(20) {
			requests.Go(func() {
				if err := world.Refusal(d.follower.Submit(t.Context(), proof)); err != nil {
					t.Errorf("a proof failed with %v, want it to reach the next leader", err)
				}
			})
			d.sleepAndAudit(t, 10*time.Millisecond) // so that they share no call
		}
		requests.Wait()
	})
}
