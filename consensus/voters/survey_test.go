package voters

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

func readNoState(context.Context, func(StateView) error) error { return context.Canceled }

func TestStatusWithSurvey_SlowSurveyDoesNotSkewClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		want := &Survey{Signers: &Signers{}} // an empty report differs from none
		serveStatus(t, net.Nodes[0], StatusConfig{Read: readNoState, Survey: func(context.Context, SurveyScope) *Survey {
			<-time.After(time.Second)
			return want
		}})
		client := serveStatus(t, net.Nodes[1], StatusConfig{Read: readNoState})

		began := time.Now()
		s := check.Must(client.StatusWithSurvey(t.Context(), net.Nodes[0].ID(), SurveyAll))
		check.Equal(t, s.Survey, want)
		if skew := time.UnixMilli(s.ClockMillis).Sub(began.Add(time.Since(began) / 2)); skew.Abs() > 100*time.Millisecond {
			t.Errorf("equal clocks seem to differ by %v", skew)
		}
	})
}

func TestStatusWithSurvey_ValidatesRelayedStatuses(t *testing.T) {
	client := &StatusClient{Region: "a"}
	relayed := &NodeStatus{Region: "a", Version: strings.Repeat("v", statusTextBytesMax+1)}
	survey := &Survey{Voters: map[string]SurveyedVoter{"a-2": {Status: relayed}}}
	check.ErrorIs(t, client.validateStatus("a-1", &NodeStatus{Region: "a", Survey: survey}), p2p.ErrFrameMalformed)
}

func TestStatusWithSurvey_GetsStatusOfVoterWithoutSurveys(t *testing.T) {
	type requestWithoutSurvey struct {
		Checkpoints []int64 `cbor:"1,keyasint,omitempty"`
	}

	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		old := net.Nodes[0]
		limits := p2p.Limits{RequestBytesMax: 1 << 10, ResponseBytesMax: 1 << 10, Timeout: time.Second}
		server := p2p.Serve(old.Host, old.Access, p2p.ProtocolStatus, limits,
			func(context.Context, peer.ID, *requestWithoutSurvey) (*NodeStatus, error) {
				return &NodeStatus{Region: "a", Version: "0.1.0"}, nil
			})
		defer server.Close()

		client := serveStatus(t, net.Nodes[1], StatusConfig{Read: readNoState})
		s := check.Must(client.StatusWithSurvey(t.Context(), old.ID(), SurveySigners))
		check.Equal(t, s.Version, "0.1.0")
	})
}
