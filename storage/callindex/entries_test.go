package callindex

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestKeys_ListsHeldStepUnderFATE(t *testing.T) {
	held := &entry.Entry{Envelope: &pci.Envelope{}}
	held.Outcome.Code = pci.RejectFateViolation
	held.Outcome.Reason = outcome.ReasonApprovalNeeded
	held.Outcome.Fate = &fate.Decision{}

	if gate := Keys(held).Gate; gate != wire.GateFATE {
		t.Errorf("a held step with scores is listed under the gate %s, want fate", gate)
	}
}

func TestEntries_MatchesFullScan(t *testing.T) {
	l := newVariedLedger(t, 2, func(Ledger) {})
	x := newActiveIndex(t)
	indexLedger(t, x, l)

	var all []wire.Entry
	for _, entry := range allEntries(l.region, 0) {
		all = append(all, Keys(entry))
	}

	allows := func(filter, value string) bool { return filter == "" || filter == value }
	for _, q := range entryQueries(l.Size(), 13) {
		var want []int64
		for _, e := range all {
			outcome := "accepted"
			if e.Gate != "" {
				outcome = "denied"
			}
			inScope := allows(q.Agent, e.AgentID) && allows(q.Session, e.Session)
			inClass := allows(q.Action, e.Action) && allows(string(q.Gate), string(e.Gate)) && allows(q.Outcome, outcome)
			if inScope && inClass && e.Index >= q.From && e.Index < q.Before {
				want = append(want, e.Index)
			}
		}
		if !q.OldestFirst {
			slices.Reverse(want)
		}
		want = want[:min(len(want), q.Limit)]

		if got := check.Must(x.Entries(t.Context(), q)); !slices.Equal(got, want) {
			t.Fatalf("%+v finds %d, want %d", q, got, want)
		}
	}
}

// TestScopeOf_KindsNeverCollide: 2³² hashes find an agent and a session that collide, and a search for one must not
// list the entries of the other.
func TestScopeOf_KindsNeverCollide(t *testing.T) {
	for name := range strings.SplitSeq("abcdefgh", "") {
		for kind, scope := range []int64{scopeOf("", ""), scopeOf("", name), scopeOf(name, ""), scopeOf(name, name)} {
			if scope&3 != int64(kind) {
				t.Errorf("scope %d of %q is %x, want it to end with its kind", kind, name, scope)
			}
		}
	}
}
