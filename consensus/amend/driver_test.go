package amend_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

func TestDriver_RemovesRegion(t *testing.T) {
	c := newCluster(t, 5)
	c.changeDocument(removeFifthRegion)
	if by, other := c.regions["e"].driver.EndedBy(), c.regions["a"].driver.EndedBy(); by != 2 || other != 0 {
		t.Errorf("the removed region was ended by version %d and another one by %d, want 2 and 0", by, other)
	}
	if by := c.regions["e"].driver.ReplacedBy(); by != 0 {
		t.Errorf("the removed region counts as replaced by version %d", by)
	}
}

func TestDriver_DetectsOwnReplacement(t *testing.T) {
	c := newCluster(t, 5)
	c.changeDocument(func(d *federation.Document) {
		d.BeginGeneration("e", fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public())
	})
	if by, other := c.regions["e"].driver.ReplacedBy(), c.regions["a"].driver.ReplacedBy(); by != 2 || other != 0 {
		t.Errorf("the region was replaced by version %d and another one by %d, want 2 and 0", by, other)
	}
}

// TestDriver_KeepsVotingAfterOwnRemoval: a region cannot adopt its own removal, so the others cannot learn
// of the decision from it. They need its signed commit.
func TestDriver_KeepsVotingAfterOwnRemoval(t *testing.T) {
	c := newCluster(t, 5)
	next := forgeRemovalDecision(t, c)
	for _, name := range []string{"a", "b", "c"} {
		c.noMirror[[2]string{name, "d"}] = true
	}
	leaver := c.regions["e"]
	leaver.offline = false
	leaver.driver.Poll(t.Context(), leaver)
	c.mustAdopt(next)
}

// TestDriver_ReadmitsOnlyLockedLedger: the regions have voted for different checkpoints, smaller and larger than what
// region b keeps.
func TestDriver_ReadmitsOnlyLockedLedger(t *testing.T) {
	for _, tc := range []struct {
		truthful  bool
		dropsUpTo int64
		want      bool
	}{{true, 30, true}, {true, 29, false}, {false, 30, false}} {
		c := newCluster(t, 4)
		c.dropsUpTo = tc.dropsUpTo
		ours := c.growOrigin(30)
		kept := ours
		if !tc.truthful {
			kept = fsmtest.Fork(40, 5, "'")
		}

		c.mustVote("a", ours, 10)
		c.mustVote("c", ours, 20)
		c.mustVote("d", ours, 30)
		root, err := kept.Root(20)
		if err != nil {
			t.Fatal(err)
		}

		c.regions["b"].offline = true
		c.noMirror[[2]string{"a", "b"}] = true // it needs the proof of another region
		c.approve(func(d *federation.Document) {
			b := &d.Regions[1]
			b.Generation = d.Version
			b.LogKey, b.CosignKey = fsmtest.Key("returns").Public(), fsmtest.Key("votes again").Public()
			b.Keeps = federation.LedgerPrefix{Entries: 20, Root: root}
		})
		c.settle()

		if adopted := c.regions["a"].Machine.ActiveDocument().Version == 2; adopted != tc.want {
			t.Errorf("%+v: the document was adopted: %v", tc, adopted)
		}
	}
}
