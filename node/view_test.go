package node

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/certcache"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/internal/testfed"
	"github.com/bizra/bizra/internal/testregion"
	"github.com/bizra/bizra/p2p"
)

// TestCertificateForAMemberThatEnds: gossip may bring a certificate while a member becomes a voter and closes its state.
func TestCertificateForAMemberThatEnds(t *testing.T) {
	fed := testfed.New(1, 1)
	r := testregion.New(t, fed, "a")
	seal := r.Seal()
	cert := r.Certify(seal)
	n := nodeOf(t, r)
	followed, err := n.state.openMember(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	o := n.state.setCurrent(&sharedMachine{machine: followed}, followed.Size())
	n.certificates.Add(attest.NewCertificate{Origin: "a", Size: seal.Size, Note: cert})
	m := &member{MemberState: followed, machine: o, node: n}
	if err := m.recordCertificate(); err != nil {
		t.Fatal(err)
	}
	if err := m.close(); err != nil {
		t.Fatal(err)
	}
	if err := m.recordCertificate(); err != nil {
		t.Errorf("a certificate after the state was closed: %v, want that it is ignored", err)
	}
}

// TestAStartingNodeKnowsNothing: a starting node must not claim to be up to date. Otherwise, members that start together could
// follow each other in a circle.
func TestAStartingNodeKnowsNothing(t *testing.T) {
	if age := new(Node).age(); age < 24*time.Hour {
		t.Errorf("it says that it knew all %v ago", age)
	}
}

// nodeOf returns a node that does not run. Its state is that of a test region.
func nodeOf(t *testing.T, r *testregion.Region) *Node {
	t.Helper()
	n := &Node{cfg: Config{}.withDefaults(), home: &Home{Identity: Identity{Region: r.Name}}, log: slog.New(slog.DiscardHandler), registry: prometheus.NewRegistry(),
		access: p2p.NewAccess(p2p.AccessConfig{Region: r.Name}), feed: follow.NewFeed(0), certificates: certcache.New()}
	if err := n.access.SetDocument(r.Machine.InForce()); err != nil {
		t.Fatal(err)
	}
	n.state, n.metrics = &state{node: n}, newMetrics(n)
	n.state.setCurrent(&sharedMachine{machine: r.Machine}, r.Machine.Size())
	return n
}
