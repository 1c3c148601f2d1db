package status_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/sdk/wire"
)

// TestWhatNeedsAPerson: a checkpoint that waits for a moment is not a problem, but missing regions are.
func TestWhatNeedsAPerson(t *testing.T) {
	heard := time.Now().UTC().Format(time.RFC3339)
	for _, c := range []struct {
		what    string
		waiting int64
		missing []string
		away    string // silent regions
		want    string // title of the first problem
	}{
		{"all is well", 0, nil, "", ""},
		{"a new checkpoint", 1, []string{"b", "c", "d"}, "", ""},
		{"one region away", 1, []string{"c"}, "c", "Region c does not answer"},
		{"two regions away", 1, []string{"c", "d"}, "cd", "New calls of region a are not attested"},
		{"missing votes", 3, []string{"c", "d"}, "", "New calls of region a are not attested"},
	} {
		s := &wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Ready: true}
		s.Raft.Leader = "a-1"
		s.Attestation.Waiting = c.waiting
		s.Attestation.Needed = 2
		s.Attestation.Missing = c.missing
		for _, name := range []string{"b", "c", "d"} {
			r := wire.RegionStatus{Region: name, Connected: 1, Heard: heard}
			if strings.Contains(c.away, name) {
				r.Silent = true
			}
			s.Regions = append(s.Regions, r)
		}

		got := ""
		if list := status.Diagnose(s, time.Now()); len(list) > 0 {
			got = list[0].Text
		}
		if got != c.want {
			t.Errorf("%s: the first problem is %q, want %q", c.what, got, c.want)
		}
	}
}

// TestNoFalseAlarm: the first problem is the one that the operator must solve.
func TestNoFalseAlarm(t *testing.T) {
	for _, c := range []struct {
		what   string
		status wire.Status
		want   string
	}{
		{
			"removed",
			wire.Status{Role: wire.RoleVoter, Removed: true, Reason: "removed"},
			"a-1 is no longer a voter of region a",
		},
		{"without a leader", wire.Status{Role: wire.RoleVoter}, "No voter leads region a"},
		{
			"a silent region",
			wire.Status{
				Role:    wire.RoleReadReplica,
				Ready:   true,
				Regions: []wire.RegionStatus{{Region: "b", Silent: true}},
			},
			"Region b does not answer",
		},
		{
			"a new voter is down",
			wire.Status{
				Role:   wire.RoleReadReplica,
				Ready:  true,
				Voters: []wire.VoterStatus{{Name: "a-4", Suffrage: wire.SuffrageAwaited, Detail: "x"}},
			},
			"a-4 is not a voter yet",
		},
	} {
		c.status.Region, c.status.Node = "a", "a-1"
		got := ""
		if list := status.Diagnose(&c.status, time.Now()); len(list) > 0 {
			got = list[0].Text
		}
		if got != c.want {
			t.Errorf("%s: the first problem is %q, want %q", c.what, got, c.want)
		}
	}
}

// TestProblemsSayWhatToDo: each kind of problem has its own title and says what to do.
func TestProblemsSayWhatToDo(t *testing.T) {
	for _, c := range []struct {
		change func(s *wire.Status, other *wire.RegionStatus)
		want   string
	}{
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.Reason = "it catches up"
			s.ReasonCode = "catching-up"
		}, "a-1 is not ready"},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.Reason = "any wording"
			s.ReasonCode = "access-refused"
		}, "a-1 has no access"},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.Low = true }, "The disk of a-1 is full"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.FullOn = "2001-02-03" },
			"The disk of a-1 will be full on 2001-02-03",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Ledger.RefusesUntil = 4102444800000 },
			"Region a refuses correct proofs until 2100-01-01",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.FreeBytes = s.Disk.MinBytes + 1 },
			"The disk of a-1 is filling up",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Attestation.Unsigned = "the token is locked" },
			"a-1 cannot sign for region a",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.StateVersion.Newer = 9 },
			"a-1 has an old version of bizra",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Voters[1].ClockMillis = 60_000 },
			"The clock of a-2 is wrong",
		},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.Voters[1].Silent = true }, "a-2 does not answer"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Document.EndedBy = 4 },
			"Region a is no longer a part of the federation",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Local = &wire.LocalEvent{Local: true} },
			"No other region can be reached",
		},
		{func(_ *wire.Status, o *wire.RegionStatus) { o.Denied = true }, "All other regions refuse a-1"},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Evidence = true },
			"Region b signed two versions of its record that contradict each other",
		},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Diverged = "entry 7" },
			"The record of region b breaks the rules",
		},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Refuses = "the time went back" },
			"Region b refuses to attest region a",
		},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Blamed = "entry 7" },
			"Most nodes of region b send a record that cannot be repeated",
		},
		{func(_ *wire.Status, o *wire.RegionStatus) {
			o.LagMillis = 3_600_000
			o.LagEntries = 9
		}, "The mirror of region b is 9 entries behind"},
	} {
		s := &wire.Status{
			Region: "a",
			Node:   "a-1",
			Role:   wire.RoleVoter,
			Ready:  true,
			Disk:   &wire.DiskStatus{FreeBytes: 1 << 40, MinBytes: 1 << 28},
			Voters: []wire.VoterStatus{
				{Name: "a-1", Suffrage: "voter"},
				{Name: "a-2", Suffrage: "voter"},
				{Name: "a-3", Suffrage: "voter"},
			},
			Regions: []wire.RegionStatus{{Region: "b", Connected: 1, Heard: time.Now().UTC().Format(time.RFC3339)}},
		}

		s.Raft.Leader = "a-1"
		if list := status.Diagnose(s, time.Now()); len(list) != 0 {
			t.Fatalf("a region without trouble has the problems %+v", list)
		}

		c.change(s, &s.Regions[0])
		if list := status.Diagnose(s, time.Now()); len(list) != 1 || list[0].Text != c.want || list[0].Advice == "" || list[0].Code == "" {
			t.Errorf("%+v, want one problem, %q, with a code and advice", list, c.want)
		}
	}
}

func TestFewVotersAreAProblemOnlyOnServers(t *testing.T) {
	for _, c := range []struct {
		address      string
		voters, want int
	}{
		{"/ip4/10.0.0.1/tcp/4420", 1, 1},
		{"/ip4/10.0.0.1/tcp/4420", 2, 1},
		{"/ip4/10.0.0.1/tcp/4420", 3, 0},
		{"/ip4/127.0.0.1/tcp/4420", 1, 0},
	} {
		voters := slices.Repeat([]wire.VoterStatus{{Suffrage: wire.RoleVoter}}, c.voters)
		got := status.Diagnose(&wire.Status{Ready: true, Addresses: []string{c.address}, Voters: voters}, time.Now())
		if len(got) != c.want {
			t.Errorf("%d voters at %s have the problems %v, want %d", c.voters, c.address, got, c.want)
		}
	}
}
