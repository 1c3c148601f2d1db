package node

import (
	"bytes"
	"errors"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/api"
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/testfed"
	"github.com/bizra/bizra/internal/testregion"
	"github.com/bizra/bizra/p2p"
)

// TestViewOfLedger checks the newest certificate and the tiles, and the errors for missing ones.
func TestViewOfLedger(t *testing.T) {
	r := testregion.New(t, testfed.New(4, 1), "a")
	r.Session("alice", "s1")
	seal := r.Seal()
	open := func() *apiView {
		t.Helper()
		state, err := r.Machine.View()
		if err != nil {
			t.Fatal(err)
		}
		v := viewOf(t, r, state)
		t.Cleanup(func() { _ = v.Close() })
		return v
	}
	if _, _, err := open().Checkpoint(); !errors.Is(err, api.ErrNotFound) {
		t.Errorf("before the first certificate: %v", err)
	}
	cert := r.Certify(seal)
	if res := r.Apply(fsm.EncodeCertify(seal.Number, cert)); res.Attested == nil || !res.Attested.Accepted() {
		t.Fatalf("certify: %+v", res)
	}
	v := open()
	if note, size, err := v.Checkpoint(); err != nil || size != seal.Size || !bytes.Equal(note, cert) {
		t.Errorf("checkpoint of %d entries %q: %v", size, note, err)
	}
	if b, err := v.Tile(tlog.Tile{H: 8, L: 0, N: 0, W: int(seal.Size)}); err != nil || len(b) != 32*int(seal.Size) {
		t.Errorf("tile of %d bytes: %v", len(b), err)
	}
	if _, err := v.Tile(tlog.Tile{H: 8, L: 0, N: 1, W: 1}); !errors.Is(err, api.ErrNotFound) {
		t.Errorf("a tile beyond: %v", err)
	}
}

// TestSessionsInAListAreWhatTheirPagesSay: once, a session in a list had no failed steps, but the same session by itself had some.
func TestSessionsInAListAreWhatTheirPagesSay(t *testing.T) {
	r := testregion.New(t, testfed.New(1, 1), "a")
	a, at := r.Session("alice", "s1")
	for _, to := range []string{"computing", "failed", "recovered"} {
		at = r.Accept(a.Sign("session.transition", testfed.Transition("s1", to), at.Head))
	}
	r.Session("bob", "s2")
	v := viewOf(t, r, r.View())
	list, err := v.Sessions("", 10)
	if err != nil || len(list) != 2 {
		t.Fatalf("%d sessions: %v", len(list), err)
	}
	for i := range list {
		if page, err := v.Session(list[i].ID); err != nil || !reflect.DeepEqual(*page, list[i]) {
			t.Errorf("the list says %+v\nand its own page %+v, %v", list[i], page, err)
		}
	}
	if s := &list[0]; s.Failed != 1 || s.NTU == nil || s.Tips[0].Budget == nil {
		t.Errorf("a session with a failed step: %+v", s)
	}
}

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
	n.certificates.add(attest.NewCertificate{Origin: "a", Size: seal.Size, Note: cert})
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
		access: p2p.NewAccess(p2p.AccessConfig{Region: r.Name}), feed: follow.NewFeed(0), certificates: newCertificateTable()}
	if err := n.access.SetDocument(r.Machine.InForce()); err != nil {
		t.Fatal(err)
	}
	n.state, n.metrics = &state{node: n}, newMetrics(n)
	n.state.setCurrent(&sharedMachine{machine: r.Machine}, r.Machine.Size())
	return n
}

// viewOf returns a view of a test region for the HTTP API.
func viewOf(t *testing.T, r *testregion.Region, v *fsm.View) *apiView {
	t.Helper()
	size, err := v.Ledger().Size()
	if err != nil {
		t.Fatal(err)
	}
	return &apiView{View: v, node: nodeOf(t, r), region: r.Name, size: size}
}
