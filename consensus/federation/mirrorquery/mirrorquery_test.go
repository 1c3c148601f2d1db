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

// voterOfC is a voter in region c, with a mirror of b that has three seals.
type voterOfC struct {
	*Service

	own, mirror *testregion.Region
	seals       []*checkpoint.Checkpoint
}

func newVoterOfC(t testing.TB) *voterOfC {
	v := &voterOfC{mirror: testregion.NewForgetful(t, "b")}
	v.own = testregion.New(t, v.mirror.Fed, "c")
	for sessions := range 3 {
		v.seals = append(v.seals, v.mirror.CertifiedDay(1+sessions).Checkpoint())
	}

	v.Service = &Service{Region: "c", CosignKey: func() (pci.Signer, error) { return v.own.Fed.Cosign["c"], nil }}
	v.Read = func(region string, read func(*fsm.View) error) error {
		switch {
		case region == "c":
			return fsm.WithView(v.own.Machine, read)
		case v.mirror == nil:
			return fsm.ErrNoState
		}
		return fsm.WithView(v.mirror.Machine, read)
	}
	return v
}

// vote casts the region's first vote.
func (v *voterOfC) vote(t testing.TB, point *checkpoint.Checkpoint) {
	note, err := checkpoint.Sign(point, v.own.Fed.LogKeys["b"])
	if err != nil {
		t.Fatal(err)
	}
	v.own.Apply(fsm.EncodeVote("b", point.Document, note, nil))
}

func (v *voterOfC) wantVoucher(t *testing.T, name string, point *checkpoint.Checkpoint, want bool) {
	t.Helper()
	public := v.own.Fed.Cosign["c"].Public()
	signature, err := v.vouch(point.Body())
	if valid := err == nil && ed25519.Verify(public[:], certificate.VoucherText(point), signature); valid != want {
		t.Errorf("%s: a valid voucher: %t (%v), want %t", name, valid, err, want)
	}
}

func withOtherState(point *checkpoint.Checkpoint) *checkpoint.Checkpoint {
	other := *point
	other.State[0]++
	return &other
}

func TestAVoterVouchesOnlyForStatesOfItsRegion(t *testing.T) {
	v := newVoterOfC(t)
	v.wantVoucher(t, "before any vote", v.seals[0], false)

	v.vote(t, v.seals[1])
	v.wantVoucher(t, "an earlier seal of the mirror", v.seals[0], true)
	v.wantVoucher(t, "another state", withOtherState(v.seals[0]), false)

	own := v.own.CertifiedDay(1).Checkpoint()
	v.wantVoucher(t, "an own seal", own, true)
	v.wantVoucher(t, "an own seal with another state", withOtherState(own), false)

	v.mirror = nil
	v.wantVoucher(t, "the vote, without a mirror", v.seals[1], true)
	v.wantVoucher(t, "an earlier seal, without a mirror", v.seals[0], false)

	misled := newVoterOfC(t)
	misled.vote(t, withOtherState(misled.seals[1]))
	misled.wantVoucher(t, "a mirror that differs from the vote", misled.seals[0], false)
}

// TestLiarsAndSilentVotersHideNoProof: the liar answers first, and the third voter never does.
func TestLiarsAndSilentVotersHideNoProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := newVoterOfC(t)
		seals := honest.seals
		honest.vote(t, seals[2])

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

		asker := &Service{Host: nodes[0].Host, Region: "a"}
		asker.Read = func(string, func(*fsm.View) error) error { return fsm.ErrNoState }
		asker.Voters = func() map[peer.ID][]string {
			return map[peer.ID][]string{nodes[1].ID(): {"b"}, nodes[2].ID(): {"c"}, nodes[3].ID(): {"d"}}
		}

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
	service := newVoterOfC(f)
	seals := service.seals
	service.vote(f, seals[2])

	f.Add(seals[0].Body(), int64(0), int64(0))
	f.Add([]byte{}, seals[0].Size, seals[1].Size)
	f.Add([]byte{}, int64(-1), int64(1<<62))

	f.Fuzz(func(t *testing.T, body []byte, from, to int64) {
		heads := [2]fsm.TreeHead{{Size: from, Root: seals[0].Root}, {Size: to, Root: seals[1].Root}}
		res, err := service.answer(&request{Checkpoint: body, Origin: "b", Heads: heads})

		isSealed := func(c *checkpoint.Checkpoint) bool { return string(c.Body()) == string(body) }
		if err == nil && res.Signature != nil && !slices.ContainsFunc(seals, isSealed) {
			t.Errorf("the voter vouches for %q", body)
		}
	})
}
