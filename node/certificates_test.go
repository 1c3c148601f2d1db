package node

import (
	"testing"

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
