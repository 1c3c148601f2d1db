package statuscmd

import (
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestStatusOfAStoppedServerSaysHowToStartIt(t *testing.T) {
	home := homedir.Dir(t.TempDir())
	if err := os.MkdirAll(servicedir.DefaultDataDir(home), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := whyNothingRuns(home); !strings.Contains(err.Error(), "repeat the `bizra node` command") {
		t.Errorf("with a server's data and no node: %v, want how to start that server", err)
	}
}

func TestStatusNamesWhoIsLateToAnUpgrade(t *testing.T) {
	for _, c := range []struct {
		status outcome.StateVersionStatus
		want   []string
	}{
		{outcome.StateVersionStatus{Known: 4}, []string{"none before the first entry"}},
		{outcome.StateVersionStatus{Active: 4, Known: 4}, []string{"4"}},
		{
			outcome.StateVersionStatus{Active: 4, Known: 5, WaitsFor: []string{"node eu-3", "region us"}},
			[]string{"4;", "version 5 waits for an upgrade of node eu-3, region us"},
		},
		{
			outcome.StateVersionStatus{Active: 4, Known: 4, Newer: 5},
			[]string{"UPGRADE THIS NODE", "it knows version 4, other nodes know version 5"},
		},
	} {
		text := versionText(&c.status)
		for _, want := range c.want {
			if !strings.Contains(text, want) {
				t.Errorf("%+v is shown as %q, want %q in it", c.status, text, want)
			}
		}
	}
}

// TestStatusOfANodeInTrouble changes one thing of a good status at a time.
func TestStatusOfANodeInTrouble(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *wire.Status)
		want   string
	}{
		"not ready": {func(s *wire.Status) {
			s.Ready = false
			s.Reason = "it catches up"
		}, "NOT READY: it catches up"},
		"not started":         {func(s *wire.Status) { s.Ready, s.Raft.State = false, "" }, "not started"},
		"receives a snapshot": {func(s *wire.Status) { s.Raft.Receiving = "12 of 40 MiB" }, "12 of 40 MiB"},
		"breakers are open":   {func(s *wire.Status) { s.OpenBreakers = []string{"a", "b"} }, "bizra agent reset b"},
		"too little space": {func(s *wire.Status) {
			s.Disk.Low = true
			s.Disk.FreeBytes = 1 << 20
		}, "; LOW: below 256 MiB it accepts no proofs"},
		"the disk grows": {func(s *wire.Status) {
			s.Disk.GrowthBytes = new(int64(2e9))
			s.Disk.FullOn = "2100-01-02"
		}, "grows by 2.0 GB a day; full on 2100-01-02"},
		"entries are pruned": {func(s *wire.Status) {
			s.Retention.KeepDays = 90
			s.Ledger.First = 512
		}, "90 days, from entry 512 on"},
		"too few files": {func(s *wire.Status) {
			s.Disk.Low = true
			s.Disk.FreeFiles = 7
		}, "LOW: only 7 free inodes"},
		"a voter does not come": {
			func(s *wire.Status) { s.Voters[0].Detail = "it does not answer" },
			"its change waits: it does not answer",
		},
		"no leader": {
			func(s *wire.Status) { s.Raft.Leader = "" },
			"none known: proofs wait for an election, reads need --stale",
		},
	} {
		s := &wire.Status{
			Node:   "eu-1",
			Role:   wire.RoleVoter,
			Region: "eu",
			Ready:  true,
			Raft:   wire.RaftStatus{State: "follower", Leader: "k2", LastIndex: 9},
			Disk:   &wire.DiskStatus{FreeBytes: 1 << 40, FreeFiles: 1 << 20, MinBytes: 256 << 20},
			Voters: []wire.VoterStatus{{Name: "eu-2", NodeKey: "k2", Suffrage: "voter", Leader: true}},
		}

		show := func() string {
			var out strings.Builder
			printStatus(&out, s)
			return out.String()
		}
		if text := show(); strings.Contains(text, c.want) {
			t.Errorf("%s: a node without trouble is shown with %q:\n%s", name, c.want, text)
		}

		c.change(s)
		if text := show(); !strings.Contains(text, c.want) {
			t.Errorf("%s: no %q in\n%s", name, c.want, text)
		}
	}
}

// TestStatusOfALaptopInTrouble does the same for the service and the hooks of a user.
func TestStatusOfALaptopInTrouble(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *install.Status)
		want   string
	}{
		"no service": {
			func(s *install.Status) { s.PID = 0 }, "NOT running: run `bizra up`; `tail log` says why it stopped",
		},
		"no hook": {
			func(s *install.Status) { s.HookBroken = "/x/bizra-hook" },
			"calls of your agents are blocked: /x/bizra-hook is missing",
		},
		"nothing guarded": {func(s *install.Status) { s.Guarded = nil }, "guarded    no agent CLI"},
		"one CLI not guarded": {
			func(s *install.Status) { s.Unguarded = []string{"Codex"} }, "NOT Codex: run `bizra up`",
		},
		"settings are broken": {
			func(s *install.Status) { s.SettingsErrors = []string{"x cannot have the hook"} },
			"settings   x cannot have the hook",
		},
		"nothing is denied": {
			func(s *install.Status) { s.Mode = settings.Observe }, "`bizra hook mode enforce` changes that",
		},
		"the region is silent": {
			func(s *install.Status) { s.Problem = "no leader" },
			"the region of this machine does not answer: no leader",
		},
		"the team is silent": {func(s *install.Status) {
			s.Joined = true
			s.Region = "eu"
			s.Federation = "acme"
			s.Problem = "no node of region eu answers"
		}, "go to region eu of acme; no node of region eu answers"},
		"joined, but stopped": {func(s *install.Status) { s.Joined, s.PID = true, 0 }, "when the service runs"},
		"records are not sent": {func(s *install.Status) {
			s.Unsent, s.OldestUnsent = 3, &outbox.Unsent{At: "today", Problem: "unknown\nagent"}
		}, "3 records; the oldest is of today: unknown; agent"},
		"records wait": {func(s *install.Status) {
			s.PID = 0
			s.Unsent = 3
		}, "3 records, waiting for the service"},
		"an agent is denied": {
			func(s *install.Status) { s.Denied = map[string]string{"a.b": "it is revoked"} },
			"all calls of a.b, because it is revoked",
		},
		"records are refused": {
			func(s *install.Status) { s.Refused = 2 },
			"2 records that the ledger does not have in full; `bizra status --verbose` says where",
		},
		"calls need an approval": {
			func(s *install.Status) { s.PendingApprovals = 2 }, "2 calls for an approval: `bizra approve`",
		},
	} {
		s := &install.Status{
			PID:        7,
			LogCommand: "tail log",
			Guarded:    []string{"Claude Code"},
			Region:     homedir.LocalRegion,
		}

		show := func() string {
			var out strings.Builder
			writeWorkstation(&out, s)
			return out.String()
		}
		if text := show(); strings.Contains(text, c.want) {
			t.Errorf("%s: a laptop without trouble is shown with %q:\n%s", name, c.want, text)
		}

		c.change(s)
		if text := show(); !strings.Contains(text, c.want) {
			t.Errorf("%s: no %q in\n%s", name, c.want, text)
		}
	}
}

// TestStatusOfAHealthyNode checks that a node without trouble uses none of the words for which the docs have a repair.
func TestStatusOfAHealthyNode(t *testing.T) {
	for _, c := range []struct {
		role    string
		entries int64
		want    string
	}{
		{wire.RoleVoter, 7, "; all entries are attested"},
		{wire.RoleVoter, 9, "; the next certificate covers 2 more entries"},
		{wire.RoleReadReplica, 7, "; all entries are attested"},
	} {
		s := &wire.Status{
			Role:        c.role,
			Ready:       true,
			Raft:        wire.RaftStatus{State: "leader", Leader: "k1"},
			Attestation: wire.AttestationStatus{Attested: 7, Needed: 2},
			Regions:     []wire.RegionStatus{{Region: "us", Following: c.role == wire.RoleVoter}},
		}

		s.Ledger.Size = c.entries
		var out strings.Builder
		printStatus(&out, s)
		if text := out.String(); !strings.Contains(text, c.want) || strings.Contains(text, "wait") || strings.Contains(text, "not followed") {
			t.Errorf("a %s with %d entries: want %q and no trouble in\n%s", c.role, c.entries, c.want, text)
		}
	}
}
