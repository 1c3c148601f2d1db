package fsm_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestProveConsistent_NeedsBothHeadsInLedger(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	ours := checkpoint.HeadOf(r.AppendAndSeal("s").Checkpoint())
	forked := checkpoint.TreeHead{Size: 1, Root: [32]byte{1}}
	for _, heads := range [][2]checkpoint.TreeHead{{ours, forked}, {forked, ours}} {
		if _, err := r.View().ProveConsistent(heads[0], heads[1]); !errors.Is(err, fsm.ErrOtherRoot) {
			t.Errorf("ProveConsistent(%v): %v, want ErrOtherRoot", heads, err)
		}
	}
}
