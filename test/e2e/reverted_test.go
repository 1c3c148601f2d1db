package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

const rejectedExit = 6 // exit code of a node whose data directory is stale or damaged

// snapshotDisk restarts a node, and copies its data directory in between. revert puts the copy back while it is down.
func snapshotDisk(t *testing.T, n *Node) (revert func()) {
	t.Helper()
	n.Stop()
	if _, said, code := Run(t, "", "cp", "-a", n.DataDir, n.DataDir+"-copy"); code != 0 {
		t.Fatalf("copy the data directory: %s", said)
	}
	n.Start()
	n.AwaitReady()

	return func() {
		check.NoError(t, os.RemoveAll(n.DataDir))
		move(t, n.DataDir+"-copy", n.DataDir)
	}
}

// Only the leader knows that a voter's disk is an older copy. If that voter started again without the leader, it and
// the voter that was down would form a majority that lacks acknowledged proofs.
func TestRevertedVoter_StaysDown(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	reverted := r.Others(r.Leader())[0]
	revert := snapshotDisk(t, reverted)

	leader := r.Leader()
	if leader == reverted {
		reverted.Stop()
		leader = r.Leader()
		reverted.Start()
	}
	behind := r.Others(leader)[0]
	if behind == reverted {
		behind = r.Others(leader)[1]
	}

	var record workload.Record
	agent := r.Agent("agent", &record, leader)
	behind.Stop()
	for i := range 10 {
		mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprint("acknowledged-", i)))
	}

	const why = "this disk was rolled back to an older copy"
	reverted.Stop()
	revert()
	reverted.StartUnready()
	if code := reverted.AwaitExit(); code != rejectedExit || !strings.Contains(reverted.Log(), why) {
		t.Errorf("the older copy ended with exit code %d, want %d and %q", code, rejectedExit, why)
	}

	leader.Stop()
	behind.Start()
	from := len(reverted.Log())
	reverted.StartUnready()
	if code := reverted.AwaitExit(); code != rejectedExit || !strings.Contains(reverted.Log()[from:], why) {
		t.Errorf("its next start ended with exit code %d, want %d and %q", code, rejectedExit, why)
	}

	for _, args := range [][]string{
		{"doctor", "--data-dir", reverted.DataDir},
		{"status", "--node", "unix://" + filepath.Join(reverted.DataDir, "api.sock")},
	} {
		out, errOut, code := r.Bizra(args...)
		if said := strings.Join(strings.Fields(out+errOut), " "); code == 0 || !strings.Contains(said, why) {
			t.Errorf("bizra %s: exit code %d, want a failure with %q:\n%s", args[0], code, why, said)
		}
	}

	leader.Start()
	mustAck(t, agent, workload.OpenStep(r.Name, "without-it"))
	checkVoters(t, []*Node{leader, behind}, record.Acked())
}

// A region whose only voter is reverted must not sign a second ledger, and must remember that without its peers.
func TestRevertedRegion_AcceptsNothing(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b")
	other, voter := f[0].Voters[0], f[1].Voters[0]
	agent := f[1].Agent("agent", &workload.Record{}, voter)
	revert := snapshotDisk(t, voter)
	agent.Client = clientOf(t, []*Node{voter})
	awaitFinality(t, agent, workload.OpenStep("b", "attested"), Patience, nil)
	Await(t, "the other region to have the certificate", func(ctx context.Context) error {
		own, err1 := voter.Status(ctx)
		theirs, err2 := other.Status(ctx)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		if !slices.ContainsFunc(theirs.Regions, func(r wire.RegionStatus) bool { return r.Attested == own.Ledger.Size }) {
			return errors.New("it has an earlier one")
		}
		return nil
	})

	// Only the other region remembers, also after a restart.
	voter.Stop()
	revert()
	other.Stop()
	other.Start()

	for _, peers := range []string{"with", "without"} {
		voter.Start()
		Await(t, "the loss to be known "+peers+" peers", func(ctx context.Context) error {
			s, err := voter.Status(ctx)
			if err == nil && (s.ReasonCode != "entries-lost" || s.Attestation.Evidence) {
				err = fmt.Errorf("the reason is %q, and evidence: %t", s.ReasonCode, s.Attestation.Evidence)
			}
			_, unsaved := os.Stat(filepath.Join(voter.DataDir, "lost.certificate"))
			return errors.Join(err, unsaved)
		})

		out, errOut, code := f[1].Bizra("doctor", "--data-dir", voter.DataDir)
		if code != 1 || !strings.Contains(out, "has lost attested entries") {
			t.Errorf("doctor %s peers: exit code %d, want 1 and the loss:\n%s%s", peers, code, out, errOut)
		}

		voter.Stop()
		if other.Running() {
			other.Stop()
		}
	}
}

// serveStatus responds to every caller as if the host were a voter of the region.
func serveStatus(t *testing.T, h host.Host, status voters.NodeStatus) *p2p.Access {
	access := p2p.NewAccess(p2p.AccessConfig{
		Region:      status.Region,
		ReadReplica: func(peer.ID) (time.Time, error) { return time.Time{}, nil },
		Logger:      slog.New(slog.DiscardHandler),
	})
	server := p2p.Serve(h, access, p2p.ProtocolStatus, p2p.Limits{},
		func(context.Context, peer.ID, *map[int]any) (*voters.NodeStatus, error) { return &status, nil })
	t.Cleanup(func() { _ = server.Close() })
	return access
}

// hostAt starts a host that listens on the IP address and port of a multiaddr.
func hostAt(t *testing.T, key *pci.PrivateKey, address string) host.Host {
	listen, _, _ := strings.Cut(address, "/p2p/")
	h := check.Must(p2p.NewHost(p2p.Config{Key: key, Listen: []string{listen}}))
	t.Cleanup(func() { _ = h.Close() })
	return h
}

// A voter is down while a compromised one is replaced. When it returns, the thief tells it that its disk is stale.
func TestRemovedVoter_CannotRejectIntactDisk(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		claim     voters.NodeStatus
		othersRun bool
	}{
		"lost entries":              {voters.NodeStatus{Role: "Leader", Acknowledged: 1 << 40}, true},
		"a recovery":                {voters.NodeStatus{Role: "Follower", Recoveries: 9}, true},
		"while the others are down": {voters.NodeStatus{Role: "Follower", Acknowledged: 1 << 40}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := bootstrapRegion(t)
			stolen, stays, victim := r.Voters[0], r.Voters[1], r.Voters[2]
			mustAck(t, r.Agent("agent", &workload.Record{}, stays), workload.OpenStep(r.Name, "before"))
			awaitEqual(t, r.Voters)
			victim.Stop()
			added := replaceVoter(t, r, stays, stolen, r.Operator, "a-4")
			stolen.Kill()

			c.claim.Region = r.Name
			serveStatus(t, hostAt(t, check.Must(datadir.Open(stolen.DataDir)).NodeKey, stolen.Ready.Address), c.claim)

			// Without the current voters, the victim cannot tell the thief from an honest voter.
			if !c.othersRun {
				stays.Stop()
				added.Stop()
				victim.StartUnready()
				if code := victim.AwaitExit(); code != rejectedExit {
					t.Fatalf("the victim ended with exit code %d, want it to stay down for now", code)
				}
				stays.Start()
				added.Start()
				stays.AwaitReady()
			}

			victim.Start()
			victim.AwaitReady()
			awaitEqual(t, []*Node{stays, added, victim})
			check.NoError(t, datadir.Rejection(victim.DataDir))
		})
	}
}
