package node

import (
	"errors"
	"log/slog"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCommitPace_IgnoresTimeOfVotes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that one mirror keeps the voter busy

	synctest.Test(t, func(t *testing.T) {
		busyMirrors := follow.NewMirrors(follow.MirrorsConfig{
			Regions: []string{"b"},
			Open: func(string) (follow.MirrorReplica, error) {
				<-time.After(time.Minute)
				return nil, errors.New("this mirror only takes time")
			},
			Pause:  func(string) string { return "" },
			Logger: slog.New(slog.DiscardHandler),
		})
		defer func() { check.NoError(t, busyMirrors.Close()) }()

		var v voter
		v.mirrors.Store(busyMirrors)
		proofs := fsm.Result{Receipts: make([]fsm.Receipt, 10)}

		v.recordApplyTime(make([]fsm.Command, 1), []fsm.Result{proofs}, time.Millisecond)
		<-time.After(5 * time.Second)
		before := v.commitPace()

		v.recordApplyTime(make([]fsm.Command, 2), []fsm.Result{proofs, {}}, time.Second)
		<-time.After(5 * time.Second)
		if after := v.commitPace(); before == 0 || after != before {
			t.Errorf("the pace was %.0f, and is %.0f after a slow vote; want the same limit", before, after)
		}
	})
}
