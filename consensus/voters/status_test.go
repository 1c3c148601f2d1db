package voters

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// newMachineWithCheckpoints returns a machine with this many checkpoints. Each covers one more session.
func newMachineWithCheckpoints(t testing.TB, n *testhosts.Region, checkpoints int) *testMachine {
	t.Helper()
	m := newMachine(t, n.Fed)
	agent := n.Fed.Agent("agent-1", startMillis)
	for i := range checkpoints {
		m.mustSubmit(t, agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": string(rune('a' + i))}, ""))
		m.apply(t, n.Fed.Certify(m.apply(t, fsm.EncodeSeal())[0].Checkpoint))
	}
	return m
}

func TestStatus_ReportsRaftStateAndCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		m := newMachineWithCheckpoints(t, net, 20)
		raftStatus := region.ReplicaStatus{Role: "Leader", Phase: region.PhaseHasCommands, AppliedIndex: 41, Entries: 21}
		serveStatus(t, net.Nodes[0], StatusConfig{
			Version: "v1.2.3",
			Raft:    func() region.ReplicaStatus { return raftStatus },
			Read:    m.read,
		})
		client := serveStatus(t, net.Nodes[1], StatusConfig{Read: m.read})
		to := net.Nodes[0]

		before := time.Now().UnixMilli()
		s, err := client.Status(t.Context(), to.ID(), 2, 17, 99, -1)
		if err != nil {
			t.Fatal(err)
		}
		if s.Version != "v1.2.3" || s.Region != "a" || s.Role != "Leader" || s.Phase != region.PhaseHasCommands || s.AppliedIndex != 41 || s.Entries != 21 {
			t.Errorf("Status = %+v, want v1.2.3, the leader of a, past the bootstrap, at index 41 with 21 entries", s)
		}
		if s.ClockMillis < before || s.ClockMillis > time.Now().UnixMilli() {
			t.Errorf("clock %d", s.ClockMillis)
		}
		var numbers []int64
		for _, sum := range s.Checkpoints {
			numbers = append(numbers, sum.Number)
			if err := m.read(t.Context(), func(v StateView) error {
				unsigned, err := v.CheckpointAt(sum.Number)
				if err == nil && sum != digestOfCheckpoint(sum.Number, unsigned) {
					t.Errorf("seal %d: %+v", sum.Number, sum)
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
		if want := []int64{2, 12, 13, 14, 15, 16, 17, 18, 19}; !slices.Equal(numbers, want) {
			t.Errorf("seals %v, want %v", numbers, want)
		}

		if p, err := client.Peer(t.Context(), to.RaftID()); err != nil || p.Phase != region.PhaseHasCommands || p.ClockMillis < before {
			t.Errorf("as a peer: %+v, %v", p, err)
		}
		if _, err := client.Peer(t.Context(), "nobody"); err == nil {
			t.Error("a clock of nobody")
		}
	})
}

// A node without state must still report its clock, because bootstrap voters ask for it before they have a state.
func TestStatus_ReportsClockWithoutState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		none := func(context.Context, func(StateView) error) error { return errors.New("no state yet") }
		serveStatus(t, net.Nodes[0], StatusConfig{
			Read: none,
			Raft: func() region.ReplicaStatus { return region.ReplicaStatus{Phase: region.PhaseBootstrap} },
		})
		client := serveStatus(t, net.Nodes[1], StatusConfig{Read: none})
		s, err := client.Status(t.Context(), net.Nodes[0].ID(), 0)
		if err != nil || s.ClockMillis == 0 || s.Phase != region.PhaseBootstrap || len(s.Checkpoints) != 0 {
			t.Errorf("Status = %+v, %v; want a clock, PhaseBootstrap and no seals", s, err)
		}
	})
}

func TestStatus_EnforcesLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		m := newMachineWithCheckpoints(t, net, 1)
		serveStatus(t, net.Nodes[0], StatusConfig{Read: m.read})
		client := serveStatus(t, net.Nodes[1], StatusConfig{Read: m.read})
		_, err := client.Status(t.Context(), net.Nodes[0].ID(), make([]int64, CheckpointsPerRequestMax+1)...)
		var remoteErr *p2p.RemoteError
		if !errors.As(err, &remoteErr) || remoteErr.Code != "too-many" {
			t.Errorf("%d seals asked for: %v", CheckpointsPerRequestMax+1, err)
		}
		if _, err := client.Status(t.Context(), net.Nodes[0].ID(), make([]int64, CheckpointsPerRequestMax)...); err != nil {
			t.Error(err)
		}
		if _, err := ServeStatus(net.Nodes[0].Host, net.Nodes[0].Access, StatusConfig{Region: "a", Read: m.read, Version: strings.Repeat("v", statusTextBytesMax+1)}); err == nil {
			t.Error("a version of any length was taken")
		}

		for name, s := range map[string]*NodeStatus{
			"another region": {Region: "b"},
			"too many seals": {Region: "a", Checkpoints: make([]CheckpointDigest, statusLatestCheckpoints+CheckpointsPerRequestMax+1)},
			"a long role":    {Region: "a", Role: strings.Repeat("r", statusTextBytesMax+1)},
			"no such phase":  {Region: "a", Phase: region.PhaseHasCommands + 1},
		} {
			if client.validateStatus("peer", s) == nil {
				t.Errorf("%s: taken", name)
			}
		}
	})
}

func FuzzStatus(f *testing.F) {
	testhosts.Seed(f, &NodeStatus{}, &NodeStatus{
		Version: "v1", ClockMillis: 1, Region: "a", Role: "Leader", Phase: 3, AppliedIndex: 7, Entries: 8,
		Checkpoints: []CheckpointDigest{fakeDigest(1, "x")}, Probe: &ProbeResult{Address: "/ip4/127.0.0.1/tcp/1", Fault: "x"},
	})
	a := &StatusClient{Region: "a"}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s NodeStatus
		if p2p.Unmarshal(b, &s) != nil || a.validateStatus("peer", &s) != nil {
			return
		}
		if s.Region != "a" || len(s.Checkpoints) > statusLatestCheckpoints+CheckpointsPerRequestMax || len(s.Role) > statusTextBytesMax {
			t.Errorf("taken: %+v", s)
		}
	})
}
