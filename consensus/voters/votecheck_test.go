package voters

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
)

// voteCheckWith returns a check with two other voters. The voter "up" responds with s, and the voter "down" never does.
func voteCheckWith(s *NodeStatus) *VoteCheck {
	return &VoteCheck{
		Others:     func() []peer.ID { return []peer.ID{"down", "up"} },
		Recoveries: func() (int64, error) { return 1, nil },
		Name:       peer.ID.String,
		GetStatus: func(_ context.Context, p peer.ID, _ ...int64) (*NodeStatus, error) {
			if p == "up" && s != nil {
				return s, nil
			}
			return nil, errors.New("no answer")
		},
	}
}

func TestMayVote(t *testing.T) {
	const last = 7 // on this voter's disk
	for name, c := range map[string]struct {
		status *NodeStatus
		want   error
	}{
		"nobody responds":            {nil, nil},
		"the disk has every entry":   {&NodeStatus{Acknowledged: last, Recoveries: 1}, nil},
		"the disk has lost an entry": {&NodeStatus{Acknowledged: last + 1, Recoveries: 1}, region.ErrOlderCopy},
		"a later recovery":           {&NodeStatus{Recoveries: 2}, ErrAbandoned},
	} {
		synctest.Test(t, func(t *testing.T) {
			if _, err := voteCheckWith(c.status).MayVote(t.Context(), last); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestMayVote_IgnoresVoterThatTurnsOutToBeRemoved(t *testing.T) {
	for name, status := range map[string]*NodeStatus{
		"a lost entry":     {Role: "Leader", Acknowledged: 1 << 40, LastEntry: region.LogPosition{Term: 1 << 40}},
		"a later recovery": {Role: "Leader", Recoveries: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			historyArrives := time.Now().Add(removalWait - time.Second)

			c := voteCheckWith(status)
			c.Logger = slog.New(slog.DiscardHandler)
			c.Others = func() []peer.ID {
				if time.Now().Before(historyArrives) {
					return []peer.ID{"down", "up"}
				}
				return []peer.ID{"down"}
			}

			if longest, err := c.MayVote(t.Context(), 7); err != nil || longest != (region.LogPosition{}) {
				t.Errorf("%s: MayVote() = %+v, %v; want no log and no error", name, longest, err)
			}
		})
	}
}

func TestMayVote_WaitsForLogOfStartingVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := region.LogPosition{Term: 3, Index: 9}
		opens := time.Now().Add(voteCheckTimeout / 2)

		c := voteCheckWith(nil)
		c.GetStatus = func(_ context.Context, p peer.ID, _ ...int64) (*NodeStatus, error) {
			switch {
			case p == "up":
				return &NodeStatus{LastEntry: region.LogPosition{Term: 2, Index: 20}}, nil
			case time.Now().Before(opens):
				return &NodeStatus{}, nil
			default:
				return &NodeStatus{LastEntry: want}, nil
			}
		}

		if longest, err := c.MayVote(t.Context(), 7); err != nil || longest != want {
			t.Errorf("the longest log ends at %+v (%v), want %+v", longest, err, want)
		}
	})
}

func TestCheckStatus_TrustsOnlyVoters(t *testing.T) {
	for from, want := range map[peer.ID]error{"up": ErrAbandoned, "read replica": nil} {
		if err := voteCheckWith(nil).CheckStatus(from, &NodeStatus{Recoveries: 2}); !errors.Is(err, want) {
			t.Errorf("a later recovery in the status of %s: got %v, want %v", string(from), err, want)
		}
	}
}

func TestCheckStatus_IgnoresRecoveryWithoutState(t *testing.T) {
	c := voteCheckWith(nil)
	c.Recoveries = func() (int64, error) { return 0, fsm.ErrNoState }
	if err := c.CheckStatus("up", &NodeStatus{Recoveries: 1}); err != nil {
		t.Errorf("a status arrived while a snapshot was installed: got %v, want no error", err)
	}
}
