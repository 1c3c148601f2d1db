package operate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestExplainPendingChange_NamesCause: `bizra status` says why a change of the voters is not finished.
func TestExplainPendingChange_NamesCause(t *testing.T) {
	leader := wire.VoterStatus{Name: "eu-1", Suffrage: "voter", Leader: true}
	for _, c := range []struct {
		second wire.VoterStatus
		want   string
	}{
		{
			wire.VoterStatus{Name: "eu-2", Suffrage: wire.SuffrageAwaited, Detail: "it is not responding"},
			"start eu-2 if it is not running (it is not responding)",
		},
		{
			wire.VoterStatus{Name: "eu-2", Suffrage: "nonvoter", Detail: "it has 3 of 9 entries"},
			"eu-2: it has 3 of 9 entries",
		},
		{wire.VoterStatus{Name: "eu-2", Suffrage: "voter"}, "run `bizra status` on eu-1 for details"},
	} {
		if got := explainPendingChange(&wire.Status{Voters: []wire.VoterStatus{leader, c.second}}); got != c.want {
			t.Errorf("with the voter %+v: %q, want %q", c.second, got, c.want)
		}
	}
}

// TestResolve_RequiresKeyWhenCosigning checks that an operator who adds to the signatures of others cannot name a voter
// by what a node calls it.
func TestResolve_RequiresKeyWhenCosigning(t *testing.T) {
	key := fsmtest.New(1, 1).Document.Regions[0].Voters[0].NodeKey.String()
	s := &wire.Status{Region: "eu", Voters: []wire.VoterStatus{{Name: "eu-1", NodeKey: key, PeerID: "12D3KooW"}}}
	first := &Operator{}
	second := &Operator{Signed: &federation.Cosigners{Signatures: make([]federation.OperatorSignature, 1)}}
	for _, c := range []struct {
		by     *Operator
		leaves string
		valid  bool
	}{{first, "eu-1", true}, {first, "eu-2", false}, {first, "", false}, {second, key, true}, {second, "eu-1", false}} {
		change, err := c.by.ResolveVoterChange(VoterChange{Leaves: c.leaves}, s)
		if c.valid {
			check.Equal(t, change.Action().leavingVoter(), key)
		}
		if (err == nil) != c.valid {
			t.Errorf("removing %q after other signatures (%v) gave %+v and %v, want valid: %v",
				c.leaves, c.by == second, change, err, c.valid)
		}
	}
}

func TestFindVoterKey_RejectsAmbiguousName(t *testing.T) {
	s := &wire.Status{Voters: []wire.VoterStatus{
		{Name: "eu-1", NodeKey: "k1"},
		{Name: "k3", NodeKey: "k2"},
		{Name: "eu-1", NodeKey: "k3"},
		{Name: "eu-4", NodeKey: "k4"},
	}}

	for text, want := range map[string]string{"eu-1": "", "k3": "k3", "eu-4": "k4", "eu-5": ""} {
		t.Run(text, func(t *testing.T) {
			key, err := findVoterKey(s, text)
			check.Equal(t, key, want)
			if wantErr := want == ""; (err != nil) != wantErr {
				t.Errorf("got the error %v, want one: %t", err, wantErr)
			}
		})
	}
}

// A leader that hands over reports itself as removed until it hears from its successor.
func TestAwaitVoterChange_OutlastsHandoverOfLeavingVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leaderless := wire.Status{Removed: true}
		status := leaderless
		operator := Operator{Client: dialScriptedNode(map[string]any{"/v1/status": &status})}
		done := make(chan error, 1)
		go func() { done <- operator.AwaitVoterChange(t.Context(), VoterChange{Leaves: "old"}) }()

		synctest.Wait()
		status = wire.Status{Voters: []wire.VoterStatus{{NodeKey: "old"}}}
		<-time.After(time.Minute)
		synctest.Wait()
		if len(done) > 0 {
			t.Error("the wait ended while the old voter was still in the Raft configuration")
		}

		status = leaderless
		check.NoError(t, <-done)
	})
}
