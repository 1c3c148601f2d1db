package mirrorquery

import (
	"context"
	"crypto/ed25519"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/testhosts"
	"github.com/bizra/bizra/test/kit/testregion"
)

// mirrorOfB returns the service of a voter in region c. Its mirror of b has two certified seals and a later one.
func mirrorOfB(t testing.TB) (service *Service, seals []*checkpoint.Checkpoint) {
	origin := testregion.NewForgetful(t, "b")
	seals = append(seals, origin.CertifiedDay(2).Checkpoint(), origin.CertifiedDay(3).Checkpoint())
	origin.Accept(origin.Fed.Agent("late", origin.Now).Sign("session.open", map[string]any{"region": "b", "session": "s"}, ""))
	seals = append(seals, origin.Seal().Checkpoint())

	return &Service{
		Read:      func(_ string, read func(*fsm.View) error) error { return fsm.WithView(origin.Machine, read) },
		CosignKey: func() (pci.Signer, error) { return origin.Fed.Cosign["c"], nil },
	}, seals
}

func TestAVoterVouchesOnlyForItsCertifiedSeals(t *testing.T) {
	service, seals := mirrorOfB(t)
	otherState := *seals[0]
	otherState.State[0]++

	key, _ := service.CosignKey()
	public := key.Public()
	for name, c := range map[string]struct {
		point *checkpoint.Checkpoint
		want  bool
	}{
		"an earlier certificate": {seals[0], true},
		"the latest certificate": {seals[1], true},
		"no certificate":         {seals[2], false},
		"another state":          {&otherState, false},
	} {
		signature, err := service.vouch(c.point.Body())
		if valid := err == nil && ed25519.Verify(public[:], certificate.VoucherText(c.point), signature); valid != c.want {
			t.Errorf("%s: a valid voucher: %t (%v), want %t", name, valid, err, c.want)
		}
	}
}

// TestLiarsAndSilentVotersHideNoProof: the liar answers first, and the third voter never does.
func TestLiarsAndSilentVotersHideNoProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest, seals := mirrorOfB(t)
		nodes := testhosts.InMemory(t, 5, 0).Nodes
		serve := func(n *testhosts.Node, delay time.Duration, answer func(*request) (*response, error)) {
			server := p2p.Serve(n.Host, n.Access, p2p.ProtocolMirror, p2p.Limits{},
				func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
					select {
					case <-time.After(delay):
					case <-ctx.Done():
					}
					return answer(req)
				})
			t.Cleanup(func() { _ = server.Close() })
		}
		lie := func(*request) (*response, error) {
			return &response{Proof: make(tlog.TreeProof, 2), Signature: []byte("short")}, nil
		}
		serve(nodes[1], 0, lie)
		serve(nodes[2], time.Second, honest.answer)
		serve(nodes[3], time.Hour, lie)

		asker := &Service{Host: nodes[0].Host, Voters: func() map[peer.ID][]string {
			return map[peer.ID][]string{nodes[1].ID(): {"b"}, nodes[2].ID(): {"c"}, nodes[3].ID(): {"d"}}
		}}
		first, last := fsm.HeadOf(seals[0]), fsm.HeadOf(seals[2])
		if proof, found := asker.Proof(t.Context(), "b", last, first); !found || !fsm.Consistent(first, last, proof) {
			t.Errorf("got the proof %v, found: %t; want that of the honest voter", proof, found)
		}

		first.Root[0]++
		if proof, found := asker.Proof(t.Context(), "b", first, last); found {
			t.Errorf("got the proof %v between two forks", proof)
		}
		if vouchers := asker.Vouchers(t.Context(), seals[1]); len(vouchers) != 1 || vouchers[0].Region != "c" {
			t.Errorf("got the vouchers %+v, want only that of c", vouchers)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	service, seals := mirrorOfB(f)
	f.Add(seals[0].Body(), int64(0), int64(0))
	f.Add([]byte{}, seals[0].Size, seals[1].Size)
	f.Add([]byte{}, int64(-1), int64(1<<62))

	f.Fuzz(func(t *testing.T, body []byte, from, to int64) {
		heads := [2]fsm.TreeHead{{Size: from, Root: seals[0].Root}, {Size: to, Root: seals[1].Root}}
		res, err := service.answer(&request{Checkpoint: body, Origin: "b", Heads: heads})

		isCertified := func(c *checkpoint.Checkpoint) bool { return string(c.Body()) == string(body) }
		if err == nil && res.Signature != nil && !slices.ContainsFunc(seals[:2], isCertified) {
			t.Errorf("the voter vouches for %q", body)
		}
	})
}
