package status_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// TestDiagnose_ReportsDelayedAttestationOnce: a checkpoint that waits for a moment is no problem. After that, its age
// decides.
func TestDiagnose_ReportsDelayedAttestationOnce(t *testing.T) {
	const late, stalled = wire.AttestationDelayMax, 3 * wire.AttestationDelayMax
	for _, c := range []struct {
		age             time.Duration
		missing, silent string // names of regions
		want            string // severity and code of each finding
		says            string
	}{
		{0, "", "", "", ""},
		{late - time.Millisecond, "bcd", "", "", ""},
		{late, "cd", "", "warning not-attested;", "committing faster than they can replay"},
		{late, "bcd", "", "warning not-attested;", "regions b, c and d"},
		{stalled - time.Millisecond, "cd", "", "warning not-attested;", "regions c and d"},
		{stalled, "cd", "", "fault not-attested;", "15 s old"},
		{stalled, "", "", "fault not-attested;", "cannot tell which signatures"},
		{time.Second, "c", "c", "warning region-silent;", "Region c"},
		{0, "", "cd", "fault not-attested;", "regions c and d"},
	} {
		s := &wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Ready: true}
		s.Raft.Leader = "a-1"
		s.Attestation = wire.AttestationStatus{
			Needed: 2, WaitingMillis: c.age.Milliseconds(), Missing: strings.Split(c.missing, ""),
		}
		for _, name := range []string{"b", "c", "d"} {
			s.Regions = append(s.Regions, wire.RegionStatus{Region: name, Silent: strings.Contains(c.silent, name)})
		}

		got, text := "", ""
		for _, found := range status.Diagnose(s, time.Now()) {
			got += string(found.Severity) + " " + found.Code + ";"
			text += found.Text + found.Detail + found.Advice
		}
		if got != c.want || !strings.Contains(text, c.says) {
			t.Errorf("%+v: the findings are %q, %q", c, got, text)
		}
	}
}

func TestDiagnose_NamesAgentsWithFrequentDenials(t *testing.T) {
	s := &wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Ready: true, FrequentlyDenied: []string{"shop"}}
	s.Raft.Leader = "a-1"

	found := status.Diagnose(s, time.Now())
	if len(found) != 1 || found[0].Severity != wire.SeverityNotice || !strings.Contains(found[0].Text, "shop") {
		t.Errorf("the findings are %+v, want one notice about shop", found)
	}
}

// TestDiagnose_ListsRootCauseFirst: the first problem is the one that the operator must solve.
func TestDiagnose_ListsRootCauseFirst(t *testing.T) {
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
		{"without a leader", wire.Status{Role: wire.RoleVoter}, "Region a has no leader"},
		{
			"a silent region",
			wire.Status{
				Role:    wire.RoleReadReplica,
				Ready:   true,
				Regions: []wire.RegionStatus{{Region: "b", Silent: true}},
			},
			"Region b is not responding",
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

// TestDiagnose_ReportsJoiningVoterThatIsDown: a follower has no detail, and neither has a leader during its first
// attempt.
func TestDiagnose_ReportsJoiningVoterThatIsDown(t *testing.T) {
	for _, c := range []struct {
		voter wire.VoterStatus
		want  string
	}{
		{wire.VoterStatus{Suffrage: wire.SuffrageAwaited, Silent: true}, "will receive the region’s keys"},
		{wire.VoterStatus{Suffrage: "nonvoter", Silent: true}, "It has the region’s keys"},
		{wire.VoterStatus{Suffrage: wire.SuffrageAwaited}, ""},
		{wire.VoterStatus{Suffrage: "nonvoter", Detail: "it has not caught up yet"}, ""},
	} {
		c.voter.Name = "sleeper"
		s := &wire.Status{Node: "a-1", Role: wire.RoleVoter, Ready: true, Voters: []wire.VoterStatus{c.voter}}
		s.Raft.Leader = "a-2"

		got := ""
		for _, found := range status.Diagnose(s, time.Now()) {
			got += found.Detail + found.Advice
		}
		if !strings.Contains(got, c.want) || strings.Contains(got, "bizra access revoke sleeper") != (c.want != "") {
			t.Errorf("%+v: the findings say %q, want %q and how to remove it", c.voter, got, c.want)
		}
	}
}

func TestDiagnose_CatchingUpIsNotFault(t *testing.T) {
	for code, want := range map[string]wire.Severity{
		"catching-up":  wire.SeverityUnknown,
		"ledger-empty": wire.SeverityUnknown,
		"syncing":      wire.SeverityUnknown,
		"out-of-date":  wire.SeverityFault,
	} {
		s := &wire.Status{Node: "a-4", Role: wire.RoleVoter, ReasonCode: code, Reason: "any wording"}
		s.Raft.Leader = "a-1"
		if found := status.Diagnose(s, time.Now()); len(found) != 1 || found[0].Severity != want {
			t.Errorf("%s: the findings are %+v, want one with the severity %s", code, found, want)
		}
	}
}

// TestDiagnose_GivesCodeAndAdviceForEachProblem: each kind of problem has its own title and says what to do.
func TestDiagnose_GivesCodeAndAdviceForEachProblem(t *testing.T) {
	for _, c := range []struct {
		change func(s *wire.Status, other *wire.RegionStatus)
		want   string
	}{
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.Reason = "it catches up"
			s.ReasonCode = "catching-up"
		}, "a-1 is not ready yet"},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.Reason = "any wording"
			s.ReasonCode = "access-refused"
		}, "a-1 has no access"},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.ReasonCode = "awaits-reopening"
		}, "a-1 is waiting for region a to be reopened"},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Ready = false
			s.ReasonCode = "data-dir-missing"
		}, "The data directory of a-1 is gone"},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.IndexFailed = true }, "a-1 could not open its call index"},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.Low = true }, "The disk of a-1 is full"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.FullOn = "2001-02-03" },
			"The disk of a-1 will be full on 2001-02-03",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Ledger.RefusesUntil = 4102444800000 },
			"Region a will reject valid proofs until 2100-01-01",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.FreeBytes = s.Disk.MinBytes + 1 },
			"The disk of a-1 is filling up",
		},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.Disk.FreeFiles = 9999 }, "The disk of a-1 is filling up"},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Role = wire.RoleReadReplica
			s.Disk.MinBytes = -1
			s.Disk.FreeBytes = 2<<30 - 1
		}, "The disk of a-1 is filling up"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.StateVersion.WaitsFor = []string{"region b"} },
			"Region a cannot activate the next state version",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Attestation.Unsigned = "the token is locked" },
			"a-1 cannot sign for region a",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.StateVersion.Newer = 9 },
			"a-1 is running an old version of bizra",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Voters[1].ClockMillis = 60_000 },
			"The clock of a-2 is wrong",
		},
		{func(s *wire.Status, _ *wire.RegionStatus) { s.Voters[1].Silent = true }, "a-2 is not responding"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Document.EndedBy = 4 },
			"Region a is no longer part of the federation",
		},
		{
			func(s *wire.Status, _ *wire.RegionStatus) {
				s.Local = &wire.LocalEvent{Local: true}
				s.Attestation.Needed = 1
			},
			"New proofs in region a are not being attested",
		},
		{func(_ *wire.Status, o *wire.RegionStatus) { o.Denied = true }, "All other regions are rejecting a-1"},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Evidence = true },
			"Region b is in EVIDENCE: it signed two conflicting statements",
		},
		{func(_ *wire.Status, o *wire.RegionStatus) { o.Pending = true }, "Region b is pending"},
		{func(_ *wire.Status, o *wire.RegionStatus) { o.Frozen = true }, "Region b is frozen"},
		{func(_ *wire.Status, o *wire.RegionStatus) { o.Refusal = "x" }, "This region is refusing to attest region b"},
		{
			func(s *wire.Status, _ *wire.RegionStatus) { s.Gaps = make([]outcome.Numbering, 1) },
			"Records are missing from 1 machine",
		},
		{func(s *wire.Status, _ *wire.RegionStatus) {
			s.Nodes = []wire.NodeStatus{{Name: "a-1", Version: "v1"}, {Name: "a-2", Version: "v2"}}
		}, "The nodes in region a are running different versions"},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Diverged = "entry 7" },
			"The ledger of region b failed verification",
		},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Refuses = "the time went back" },
			"Region b is refusing to attest region a",
		},
		{
			func(_ *wire.Status, o *wire.RegionStatus) { o.Blamed = "entry 7" },
			"Most nodes in region b are sending an entry that cannot be replayed",
		},
		{func(_ *wire.Status, o *wire.RegionStatus) {
			o.AgeMillis = 3_600_000
			o.LagEntries = 9
		}, "The mirror of region b is 9 entries behind"},
	} {
		s := &wire.Status{
			Region: "a",
			Node:   "a-1",
			Role:   wire.RoleVoter,
			Ready:  true,
			Disk:   &wire.DiskStatus{FreeBytes: 1 << 40, FreeFiles: 1 << 20, MinBytes: 1 << 28},
			Voters: []wire.VoterStatus{
				{Name: "a-1", Suffrage: "voter"},
				{Name: "a-2", Suffrage: "voter"},
				{Name: "a-3", Suffrage: "voter"},
			},
			Regions: []wire.RegionStatus{{Region: "b", Connected: 1, LastSeen: time.Now().UTC().Format(time.RFC3339)}},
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

func TestDiagnose_ReportsTooFewVotersOnlyOnServers(t *testing.T) {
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

func TestDiagnose_ReportsProblemWithAdvice(t *testing.T) {
	now := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	expiry := func(at string) []wire.Expiry { return []wire.Expiry{{What: wire.ExpiresCertificate, At: at}} }
	silent := func(name string) wire.VoterStatus {
		return wire.VoterStatus{Name: name, Suffrage: wire.RoleVoter, Silent: true}
	}

	for _, c := range []struct {
		status     wire.Status
		want, says string
	}{
		{wire.Status{Expiries: expiry("2026-03-02T12:00:00Z")}, "fault expired", "--tls-cert"},
		{wire.Status{Expiries: expiry("2026-03-04T12:00:00Z")}, "notice expires", "2026-03-04"},
		{wire.Status{Duplicates: []wire.DuplicateStatus{{Kind: wire.DuplicateRegion}}}, "fault duplicate-region", "Region a is running twice"},
		{wire.Status{Disk: &wire.DiskStatus{Low: true, FreeBytes: 1, MinBytes: 2}}, "fault disk-full", "left, so the node accepts only"},
		{
			wire.Status{Disk: &wire.DiskStatus{FreeBytes: 1 << 30}, SetAside: []wire.SetAside{{Region: "b", Stores: 1, Bytes: 1 << 30}}},
			"notice set-aside", "purge",
		},
		{
			wire.Status{Voters: []wire.VoterStatus{{Name: "a-2", Suffrage: wire.RoleVoter, Leaving: true}}},
			"warning removal-waits", "The removal of a-2 is waiting for a quorum",
		},
		{
			wire.Status{
				Addresses: []string{"/ip4/10.0.0.1/tcp/4420"},
				Voters:    []wire.VoterStatus{{Name: "a-1", Suffrage: wire.RoleVoter}},
				Recovery:  &wire.RecoveryStatus{OperatorsOnly: true},
			},
			"notice few-voters", "only after `bizra region reopen`",
		},
		{wire.Status{Regions: []wire.RegionStatus{{Region: "b", Unverified: "x"}}}, "fault state-unverified", "A state is unverified"},
		{wire.Status{Regions: []wire.RegionStatus{{Region: "b", Unproven: true}}}, "fault lock-unproven", "do not confirm anything"},
		{
			wire.Status{Voters: []wire.VoterStatus{{Name: "a-1", Suffrage: wire.RoleVoter}, silent("a-2"), silent("a-3")}},
			"fault voter-silent", "a-2 and a-3 are not responding Region a cannot commit proofs with only 1 of 3",
		},
	} {
		s := &c.status
		s.Region, s.Node, s.Role, s.Ready, s.Raft.Leader = "a", "a-1", wire.RoleVoter, true, "a-1"
		found := status.Diagnose(s, now)
		if !slices.ContainsFunc(found, func(f wire.Finding) bool {
			return string(f.Severity)+" "+f.Code == c.want && strings.Contains(f.Text+" "+f.Detail+" "+f.Advice, c.says)
		}) {
			t.Errorf("the findings are %+v, want %s with %q", found, c.want, c.says)
		}
	}
}

func TestDiagnose_RatesEveryVotersDiskByUrgency(t *testing.T) {
	const limit = 512 << 20
	now := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		disk wire.DiskStatus
		want string
	}{
		{wire.DiskStatus{FreeBytes: 1 << 40, FullOn: "2026-03-02"}, "fault disk-full-soon"},
		{wire.DiskStatus{FreeBytes: 1 << 40, FullOn: "2026-03-03"}, "fault disk-full-soon"},
		{wire.DiskStatus{FreeBytes: 1 << 40, FullOn: "2026-03-05"}, "warning disk-full-soon"},
		{wire.DiskStatus{FreeBytes: 1 << 40, FullOn: "2026-03-06"}, "notice disk-full-soon"},
		{wire.DiskStatus{FreeBytes: limit + 18e6, FullOn: "2026-03-10"}, "fault disk-full-soon"},
		{wire.DiskStatus{FreeBytes: limit + 18e6}, "fault disk-low"},
		{wire.DiskStatus{FreeBytes: 2*limit - 1}, "warning disk-low"},
		{wire.DiskStatus{FreeBytes: 2 * limit}, "notice disk-low"},
		{wire.DiskStatus{FreeBytes: 1 << 40, FreeFiles: 1999}, "fault disk-low"},
		{wire.DiskStatus{FreeBytes: 1 << 40, FreeFiles: 2000}, "notice disk-low"},
		{wire.DiskStatus{FreeBytes: 5e6, Low: true}, "fault disk-full"},
	} {
		c.disk.MinBytes = limit
		if c.disk.FreeFiles == 0 {
			c.disk.FreeFiles = 1 << 20
		}
		for name, s := range map[string]*wire.Status{
			"a-1": {Disk: &c.disk},
			"a-2": {Voters: []wire.VoterStatus{{Name: "a-2", Suffrage: wire.RoleVoter, Disk: &c.disk}}},
		} {
			s.Region, s.Node, s.Role, s.Ready, s.Raft.Leader = "a", "a-1", wire.RoleVoter, true, "a-1"
			found := status.Diagnose(s, now)
			if len(found) != 1 || string(found[0].Severity)+" "+found[0].Code != c.want || !strings.Contains(found[0].Text, name) {
				t.Errorf("the disk %+v of %s has the findings %+v, want %s", c.disk, name, found, c.want)
			}
		}
	}
}

func TestDiagnose_SuggestsTransferOnlyWithAnotherVoter(t *testing.T) {
	voters := []wire.VoterStatus{{Name: "a-1", Suffrage: "voter"}, {Name: "a-2", Suffrage: "voter"}}
	for count, want := range map[int]bool{1: false, 2: true} {
		s := &wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Ready: true, Voters: voters[:count]}
		s.Raft.Leader = "a-1"
		s.Attestation.Unsigned = "the token is locked"

		found := status.Diagnose(s, time.Now())
		i := slices.IndexFunc(found, func(f wire.Finding) bool { return f.Code == "cannot-sign" })
		if i < 0 || strings.Contains(found[i].Advice, "transfer-leader") != want {
			t.Errorf("with %d voters, the findings are %+v; want cannot-sign, with a transfer: %t", count, found, want)
		}
	}
}
