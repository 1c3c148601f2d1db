package voters

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// The only voter must not step down before there is another one.
func TestPlanChanges_KeepsLastVoter(t *testing.T) {
	c := newFakeRaftCluster("A")
	c.setDesired("B")
	desired := toDesiredVoters(c.desired)
	steps := func() (descriptions []string) {
		for _, s := range planChanges(desired, c.config, c.id("A")) {
			descriptions = append(descriptions, string(s.op)+" "+c.name(s.id))
		}
		return descriptions
	}
	if got := steps(); !slices.Equal(got, []string{"add B"}) {
		t.Errorf("plan = %q, want only to add B", got)
	}

	c.config = append(c.config, raft.Server{Suffrage: raft.Voter, ID: c.id("B")})
	if got := steps(); !slices.Equal(got, []string{"hand over leadership A"}) {
		t.Errorf("plan = %q, want only that A hands over leadership", got)
	}
}

// If two of three voters are replaced at once, they must be replaced one after the other, so that acknowledged entries
// are always on at least two disks.
func TestPlanChanges_KeepsMajorityOfDesiredVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.applied[c.id("D")], c.applied[c.id("E")] = 5000, 5000
		c.setDesired("A", "D", "E")
		c.down[c.id("D")], c.down[c.id("E")] = true, true
		loops := c.startLoops(t, "A", "B", "C", "D", "E")
		defer closeLoops(loops)

		c.advanceClock(t.Context(), time.Minute)
		if got := votersAfter(c.config, "", ""); len(got) != 2 {
			t.Fatalf("%d vote while the new ones are down: %q", len(got), c.log)
		}

		c.withLock(func() { clear(c.down) })
		c.advanceClock(t.Context(), time.Minute)
		if got := c.describeConfig(); got != "A D E" {
			t.Errorf("%s vote: %q", got, c.log)
		}
	})
}
