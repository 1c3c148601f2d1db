package node

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCertificates_LoadedFromStateAfterRestart restarts all voters of an idle region. A read replica that joins
// afterward can get the latest certificate only from them.
func TestCertificates_LoadedFromStateAfterRestart(t *testing.T) {
	check.E2E(t)

	dir, _ := newVoterDataDir(t)
	awaitCached := func(n *Node) bool {
		return check.Within(check.Patience, func() bool { return n.certificates.cache.Size(n.dataDir.Identity.Region) > 0 })
	}
	n := startNode(t, dir)
	awaitReady(t, n)
	if !awaitCached(n) {
		t.Fatal("nothing is attested: the test does not test")
	}

	size := n.state.certifiedSize()
	closeNode(t, n)
	n = startNode(t, dir)
	defer closeNode(t, n)

	awaitReady(t, n)
	if !awaitCached(n) {
		t.Errorf("it has a certificate of %d entries and, restarted, tells nobody of it", size)
	}
}

func TestCertificateTracker_RejectsForgedCertificate(t *testing.T) {
	fed := fsmtest.New(4, 1)
	tracker := &certificateTracker{
		cfg:         new(Config{}.withDefaults()),
		dataDir:     &datadir.DataDir{Identity: datadir.Identity{Region: "a"}},
		document:    func() *federation.Document { return fed.Document },
		voter:       &voter{},
		readReplica: &readreplica.Replica{},
		feed:        follow.NewFeed(0),
		cache:       attester.NewCertificateCache(),
		requester:   &readindex.CertificateRequester{},
	}

	own := fed.Certificate("a", 7, merkle.Hash{1}, 1000)
	check.ErrorIs(t, tracker.handleStreamedCertificate(fsmtest.ForgeNote(own)), attest.ErrMessage)
	check.NoError(t, tracker.handleStreamedCertificate(own))

	cachedAfterGossip := func(note []byte) int64 {
		message := attest.Message{Kind: attest.KindCertificate, Document: 1, Payload: note}
		tracker.handleAttestationMessage(message.Encode())
		return tracker.cache.Size("b")
	}
	foreign := fed.Certificate("b", 7, merkle.Hash{1}, 1000)
	if size := cachedAfterGossip(fsmtest.ForgeNote(foreign)); size != 0 {
		t.Errorf("after a forged certificate, the cache has one of %d entries, want none", size)
	}
	if size := cachedAfterGossip(foreign); size != 7 {
		t.Errorf("after a genuine certificate, the cache has one of %d entries, want 7", size)
	}
}
