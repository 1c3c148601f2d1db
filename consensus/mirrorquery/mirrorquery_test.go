package mirrorquery

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// TestService_ToleratesByzantineAndSilentVoters: the Byzantine voter responds first, and the third voter never does.
func TestService_ToleratesByzantineAndSilentVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := newTestVoter(t)
		checkpoints := honest.checkpoints
		honest.vote(t, checkpoints[2])

		nodes := testhosts.InMemory(t, 5, 0).Nodes
		serve := func(n *testhosts.Node, delay time.Duration, handle func(context.Context, *request) (*response, error)) {
			server := p2p.Serve(n.Host, n.Access, p2p.ProtocolMirror, p2p.Limits{},
				func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
					select {
					case <-time.After(delay):
					case <-ctx.Done():
					}
					return handle(ctx, req)
				})
			t.Cleanup(func() { _ = server.Close() })
		}
		lie := func(context.Context, *request) (*response, error) {
			return &response{Proof: make(tlog.TreeProof, 2), Signature: []byte("short")}, nil
		}
		serve(nodes[1], 0, lie)
		serve(nodes[2], time.Second, honest.handleRequest)
		serve(nodes[3], time.Hour, lie)

		client := &Service{Host: nodes[0].Host, Region: "a"}
		client.Read = func(string, func(*fsm.View) error) error { return fsm.ErrNoState }
		client.Voters = func() map[peer.ID][]string {
			return map[peer.ID][]string{nodes[1].ID(): {"b"}, nodes[2].ID(): {"c"}, nodes[3].ID(): {"d"}}
		}

		first, last := checkpoint.HeadOf(checkpoints[0]), checkpoint.HeadOf(checkpoints[2])
		if proof, found := client.Proof(t.Context(), "b", last, first); !found || !checkpoint.Consistent(first, last, proof) {
			t.Errorf("got the proof %v, found: %t; want that of the honest voter", proof, found)
		}

		first.Root[0]++
		if proof, found := client.Proof(t.Context(), "b", first, last); found {
			t.Errorf("got the proof %v between two forks", proof)
		}

		var vouching []string
		began := time.Now()
		client.Vouchers(t.Context(), 1, checkpoints[1], func(voucher certificate.Voucher) bool {
			vouching = append(vouching, voucher.Region)
			return voucher.Basis == certificate.ActiveKeys
		})
		if took := time.Since(began); !slices.Equal(vouching, []string{"b", "c"}) || took >= queryTimeout {
			t.Errorf("got vouchers of %q in %v, want those of b and c without waiting for d", vouching, took)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	service := newTestVoter(f)
	checkpoints := service.checkpoints
	service.vote(f, checkpoints[2])

	f.Add(checkpoints[0].Body(), int64(0), int64(0))
	f.Add([]byte{}, checkpoints[0].Size, checkpoints[1].Size)
	f.Add([]byte{}, int64(-1), int64(1<<62))

	f.Fuzz(func(t *testing.T, body []byte, from, to int64) {
		heads := [2]checkpoint.TreeHead{{Size: from, Root: checkpoints[0].Root}, {Size: to, Root: checkpoints[1].Root}}
		res, err := service.handleRequest(t.Context(), &request{Version: 1, Checkpoint: body, Origin: "b", Heads: heads})

		isSealed := func(c *checkpoint.Checkpoint) bool { return string(c.Body()) == string(body) }
		if err == nil && res.Signature != nil && !slices.ContainsFunc(checkpoints, isSealed) {
			t.Errorf("the voter vouches for %q", body)
		}
	})
}
