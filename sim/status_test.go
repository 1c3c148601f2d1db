package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// expectStatus checks a node's findings by severity and code, and its list of nodes by name and state.
func (l *linkedFederation) expectStatus(n *world.Node, findings, states string) *wire.Status {
	l.t.Helper()
	status, err := l.newReaderClient(n).Status(l.t.Context())
	l.must(err)

	var gotFindings, gotStates []string
	for _, found := range status.Findings {
		if found.Code != "few-voters" {
			gotFindings = append(gotFindings, fmt.Sprint(found.Severity, " ", found.Code))
		}
	}
	for _, node := range status.Nodes {
		gotStates = append(gotStates, node.Role+" "+node.State)
	}

	if strings.Join(gotFindings, ", ") != findings || strings.Join(gotStates, ", ") != states {
		l.t.Errorf("%s reports %+v and %+v, want %q and %q", n.Name(), status.Findings, status.Nodes, findings, states)
	}
	return status
}

// TestStatus_EscalatesDuringPartition: the one finding about attestation only gets more severe, and ends with the
// partition.
func TestStatus_EscalatesDuringPartition(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		const states = "voter up, read-replica up"
		l := startLinked(t, "acme", nil, 0, world.Config{Regions: 4, Voters: 1, ReadReplicas: 1})
		voter, replica := l.Nodes("a")[0], l.Nodes("a")[1]
		<-time.After(2 * time.Minute)
		l.expectStatus(voter, "", states)
		l.expectStatus(replica, "", states)

		l.Partition("alone", func(from, to *world.Node) bool { return (from.Region == "a") != (to.Region == "a") })
		cutAt := time.Now()
		l.submitProof("a")

		<-time.After(7 * time.Second)
		status := l.expectStatus(voter, "warning not-attested", states)
		if missing := status.MissingRegions(); !slices.Equal(missing, []string{"b", "c", "d"}) {
			t.Errorf("the missing regions are %v, want b, c and d", missing)
		}

		<-time.After(18 * time.Second)
		l.expectStatus(voter, "fault not-attested", states)
		l.expectStatus(replica, "fault not-attested", states)

		<-time.After(10 * time.Minute)
		status = l.expectStatus(voter, "fault not-attested", states)
		if since, err := time.Parse(time.RFC3339, status.Local.Since); !status.Local.Local || err != nil || since.After(cutAt) {
			t.Errorf("the isolation is %+v, want one since the last contact before %v", status.Local, cutAt)
		}

		l.Partition("alone", nil)
		<-time.After(5 * time.Minute)
		l.expectStatus(voter, "", states)
		l.expectStatus(replica, "", states)
	})
}

// TestStatus_ListsEveryNode asks a voter and a read replica, also long after the heartbeats of a node have ended.
func TestStatus_ListsEveryNode(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		l := startLinked(t, "acme", nil, 0, world.Config{Regions: 1, Voters: 3, ReadReplicas: 2})
		nodes := l.Nodes("a")
		voter, replica := nodes[0], nodes[3]
		<-time.After(2 * time.Minute)

		const allUp = "voter up, voter up, voter up, read-replica up, read-replica up"
		ofVoter := l.expectStatus(voter, "", allUp)
		ofReplica := l.expectStatus(replica, "", allUp)
		same := func(a, b wire.NodeStatus) bool {
			return a.Name == b.Name && a.Fingerprint == b.Fingerprint && a.Leader == b.Leader
		}
		if !slices.EqualFunc(ofVoter.Nodes, ofReplica.Nodes, same) {
			t.Errorf("the voter lists %+v, and the read replica %+v", ofVoter.Nodes, ofReplica.Nodes)
		}

		l.must(nodes[2].Crash())
		l.must(nodes[4].Crash())
		<-time.After(2 * time.Minute)
		for _, n := range []*world.Node{voter, replica} {
			l.expectStatus(n, "fault voter-silent, notice read-replica-silent",
				"voter up, voter up, voter down, read-replica up, read-replica down")
		}

		<-time.After(time.Hour)
		l.expectStatus(voter, "fault voter-silent, notice read-replica-silent",
			"voter up, voter up, voter down, read-replica up, read-replica unknown")
		l.expectStatus(replica, "fault voter-silent", "voter up, voter up, voter down, read-replica up, read-replica unknown")

		// The read replica stays ready for a while after it is cut off.
		l.Partition("replica", func(from, to *world.Node) bool { return from == replica || to == replica })
		status, err := l.newReaderClient(replica).Status(t.Context())
		l.must(err)
		if status.IsCurrent() {
			t.Error("a read replica that is cut off claims to be up to date")
		}
	})
}

// Each voter fails in turn, so it is once the leader, and once the one to which the read replica is connected.
func TestStatus_ReadReplicaReportsFailedVoter(t *testing.T) {
	check.E2E(t)

	for _, isFrozen := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := startLinked(t, "acme", nil, 0, world.Config{Regions: 1, Voters: 3, ReadReplicas: 1})
			nodes := l.Nodes("a")
			replica := nodes[3]
			for i, failed := range nodes[:3] {
				<-time.After(2 * time.Minute)
				l.expectStatus(replica, "", "voter up, voter up, voter up, read-replica up")

				if isFrozen {
					l.Partition("frozen", func(from, to *world.Node) bool { return from == failed || to == failed })
				} else {
					l.must(failed.Crash())
				}

				// The read replica and its voter each cache the responses for two seconds.
				<-time.After(4 * time.Second)
				for range 8 {
					status := check.Must(l.newReaderClient(replica).Status(t.Context()))
					if len(status.Findings) == 0 {
						t.Errorf("the read replica is healthy after %s has failed (frozen: %t)", failed.Name(), isFrozen)
					}
					<-time.After(time.Second)
				}

				// If the read replica's own voter is frozen, it must first find another.
				<-time.After(time.Minute)
				states := []string{"voter up", "voter up", "voter up", "read-replica up"}
				states[i] = "voter down"
				l.expectStatus(replica, "fault voter-silent", strings.Join(states, ", "))

				l.Partition("frozen", nil)
				if !isFrozen {
					l.must(failed.Start(t.Context()))
				}
			}
		})
	}
}

// expectSigning checks on every node of region a how many regions are signing, and the findings about that.
func (l *linkedFederation) expectSigning(want int, findings ...string) {
	l.t.Helper()
	for _, n := range l.Nodes("a") {
		status := check.Must(l.newReaderClient(n).Status(l.t.Context()))
		var got []string
		for _, found := range status.Findings {
			// A read replica hears from another region only through its leader's digests.
			if found.Code == "region-silent" && status.Role == wire.RoleReadReplica {
				found.Code = "region-not-signing"
			}
			got = append(got, found.Code)
		}
		if count, exact := status.Signing(); count != want || !exact || !slices.Equal(got, findings) {
			l.t.Errorf("%s counts %d signing regions (exact: %t) and finds %v; want %d and %v",
				n.Name(), count, exact, got, want, findings)
		}
	}
}

// A distant region never cosigns, because the certificate reaches it before it has voted.
func TestStatus_TellsSlowRegionFromOneThatCannotSign(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		l := startLinked(t, "acme", nil, 0, world.Config{Regions: 4, Voters: 3, ReadReplicas: 1})
		l.Impair("distant", func(from, to *world.Node, proto protocol.ID, _ time.Duration) (link memnet.Impairment) {
			if from.Region == "a" && to.Region == "d" && proto == p2p.ProtocolEntries {
				link.Delay = 3 * time.Second
			}
			return link
		})
		for range 18 {
			l.submitProof("a")
			<-time.After(10 * time.Second)
		}
		l.expectSigning(4)
		for _, r := range l.leader("a").Running().AttestStatus().Regions {
			if r.Region == "d" && r.Cosigned > 10 {
				t.Errorf("region d has cosigned %d entries: the test does not test", r.Cosigned)
			}
		}

		<-time.After(5 * time.Minute)
		l.expectSigning(4)

		// One voter stays connected, but the region can't commit a vote. The federation is idle.
		lost := l.Voters("d")[1:]
		for _, n := range lost {
			l.must(n.Crash())
		}
		<-time.After(4 * time.Minute)
		l.expectSigning(3, "region-not-signing")

		l.must(world.StartStopped(lost))
		<-time.After(time.Minute)
		l.expectSigning(4)
	})
}
