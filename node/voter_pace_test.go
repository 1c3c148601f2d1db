package node

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCommitPace_FollowsOwnProofsAndCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mirrors := follow.NewMirrors(follow.MirrorsConfig{
			Regions:   []string{"b"},
			Open:      func(string) (follow.MirrorReplica, error) { return nil, errors.New("no store") },
			Pause:     func(string) string { return "" },
			Peers:     func(string) []peer.ID { return []peer.ID{"b1"} },
			Connected: func(peer.ID) bool { return true },
			Logger:    slog.New(slog.DiscardHandler),
		})
		defer func() { check.NoError(t, mirrors.Close()) }()

		var v voter
		v.mirrors.Store(mirrors)
		paceAfter := func(attested attestation.Result) float64 {
			v.notifyApplied(&fsm.Result{Attested: &attested})
			<-time.After(time.Minute)
			return v.commitPace()
		}

		proofs := fsm.Result{Receipts: make([]fsm.Receipt, 10)}
		v.recordApplyTime(make([]fsm.Command, 1), []fsm.Result{proofs}, time.Millisecond)
		v.notifyApplied(&fsm.Result{Checkpoint: &entry.UnsignedCheckpoint{Size: 10}})
		late := paceAfter(attestation.Result{Kind: attestation.KindCertificate, Size: 10, Refusal: "forged"})

		v.recordApplyTime(make([]fsm.Command, 2), []fsm.Result{proofs, {}}, time.Microsecond)
		if got := paceAfter(attestation.Result{Kind: attestation.KindVote, Size: 10}); late == 0 || got != late {
			t.Errorf("the pace was %.0f, and is %.0f after a vote; want the same limit", late, got)
		}
		if got := paceAfter(attestation.Result{Kind: attestation.KindCertificate, Size: 10}); got != 0 {
			t.Errorf("the pace is %.0f a minute after the certificate, want no limit", got)
		}
	})
}
