package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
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
		l.expectStatus(replica, "unknown voter-unknown", "voter up, voter up, voter unknown, read-replica up, read-replica unknown")

		// The read replica stays ready for a while after it is cut off.
		l.Partition("replica", func(from, to *world.Node) bool { return from == replica || to == replica })
		status, err := l.newReaderClient(replica).Status(t.Context())
		l.must(err)
		if status.IsCurrent() {
			t.Error("a read replica that is cut off claims to be up to date")
		}
	})
}
