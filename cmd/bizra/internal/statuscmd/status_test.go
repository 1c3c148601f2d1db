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
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestStatus_ExplainsHowToStartStoppedNode(t *testing.T) {
	home := homedir.Dir(t.TempDir())
	if err := os.MkdirAll(servicedir.DefaultDataDir(home), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := showStopped(nil, home, nil); !strings.Contains(err.Error(), "rerun the `bizra node` command") {
		t.Errorf("with a server's data and no node: %v, want how to start that server", err)
	}
}

// TestStatus_ShowsNodeProblems changes one thing of a good status at a time.
func TestStatus_ShowsNodeProblems(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *wire.Status)
		want   string
	}{
		"not ready": {func(s *wire.Status) { s.Ready = false }, "NOT READY"},
		"an upgrade waits": {func(s *wire.Status) {
			s.StateVersion = outcome.StateVersionStatus{Active: 4, WaitsFor: []string{"node eu-3", "region us"}}
		}, "4; version 5 requires upgrading node eu-3, region us"},
		"joined errors": {func(s *wire.Status) {
			s.Findings = []wire.Finding{{Text: "eu-1 has stopped", Detail: "write failed\nsync failed"}}
		}, "write failed; sync failed"},
		"too many nodes to list": {func(s *wire.Status) { s.NodesOmitted = 7 }, "and 7 more read replicas"},
		"receives a snapshot":    {func(s *wire.Status) { s.Raft.Receiving = "12 of 40 MiB" }, "12 of 40 MiB"},
		"breakers are open":      {func(s *wire.Status) { s.OpenBreakers = []string{"a", "b"} }, "bizra agent reset b"},
		"the disk grows": {func(s *wire.Status) {
			s.Disk.GrowthBytes = new(int64(2e9))
			s.Disk.FullOn = "2100-01-02"
		}, "growing by 2.0 GB per day; full on 2100-01-02"},
		"entries are pruned": {func(s *wire.Status) {
			s.Retention.KeepDays = 90
			s.Ledger.First = 512
		}, "90 days, from entry 512 onward"},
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

// TestStatus_ShowsWorkstationProblems does the same for the service and the hooks of a user.
func TestStatus_ShowsWorkstationProblems(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *install.Status)
		want   string
	}{
		"no service": {
			func(s *install.Status) { s.PID = 0 }, "NOT running: run `bizra up`, or `tail log` to see why it stopped",
		},
		"the region is closed": {
			func(s *install.Status) { s.Home, s.Closed = "/x", true },
			"run `bizra region reopen --operator-key /x/approver.key`",
		},
		"no hook": {
			func(s *install.Status) { s.HookBroken = "/x/bizra-hook" },
			"your agents' calls are blocked: /x/bizra-hook is missing",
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
			func(s *install.Status) { s.Mode = settings.Observe }, "run `bizra hook mode enforce` to enforce the rules",
		},
		"the region is silent": {
			func(s *install.Status) { s.Problem = "no leader" },
			"the local region is not responding: no leader",
		},
		"the team is silent": {func(s *install.Status) {
			s.Joined = true
			s.Region = "eu"
			s.Federation = "acme"
			s.Problem = "no node in region eu is responding"
		}, "sent to region eu of acme; no node in region eu is responding"},
		"joined, but stopped": {func(s *install.Status) { s.Joined, s.PID = true, 0 }, "once the service is running"},
		"records are not sent": {func(s *install.Status) {
			s.Unsent, s.OldestUnsent = 3, &outbox.Unsent{At: "today", Problem: "unknown\nagent"}
		}, "3 records; the oldest is from today: unknown; agent"},
		"records wait": {func(s *install.Status) {
			s.PID = 0
			s.Unsent = 3
		}, "3 records, waiting for the service"},
		"an agent is denied": {
			func(s *install.Status) { s.Denied = map[string]string{"a.b": "it is revoked"} },
			"all calls by a.b, because it is revoked",
		},
		"records are refused": {
			func(s *install.Status) { s.Refused = 2 },
			"2 records not fully stored in the ledger; run `bizra status --verbose` for details",
		},
		"calls need an approval": {
			func(s *install.Status) { s.PendingApprovals = 2 }, "2 calls awaiting approval: run `bizra approve`",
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
			t.Errorf("%s: a workstation without trouble is shown with %q:\n%s", name, c.want, text)
		}

		c.change(s)
		if text := show(); !strings.Contains(text, c.want) {
			t.Errorf("%s: no %q in\n%s", name, c.want, text)
		}
	}
}

// TestStatus_IsShortForHealthyNode checks that it is short, and has no hash but the one in the address for --join.
func TestStatus_IsShortForHealthyNode(t *testing.T) {
	s := &wire.Status{
		Program: "v1", Federation: "acme", Region: "eu", Node: "reports", Role: wire.RoleReadReplica, Ready: true,
		PeerID: "12D3Own", Addresses: []string{"/ip4/192.0.2.9/tcp/4420/p2p/12D3Own"},
		Document:    wire.DocumentStatus{Version: 2, Digest: "d1"},
		Ledger:      wire.LedgerStatus{Size: 1200, Root: "d2"},
		Attestation: wire.AttestationStatus{Attested: 1200, Needed: 1, Time: 1e12},
		Regions:     []wire.RegionStatus{{Region: "us"}},
		Voters: []wire.VoterStatus{{
			Suffrage: wire.RoleVoter, PeerID: "12D3Voter",
			Addresses: []string{"/ip4/127.0.0.1/tcp/4420", "/dns4/eu.example.org/tcp/4420"},
		}},
		Nodes: []wire.NodeStatus{
			{Name: "eu-1", Role: wire.RoleVoter, State: wire.NodeUp, Leader: true, Entries: 1200, Fingerprint: "AAAA"},
			{Name: "reports", Role: wire.RoleReadReplica, State: wire.NodeUp, Fingerprint: "BBBB"},
		},
	}

	const want = `Everything is healthy.

NAME     ROLE          STATE   ENTRIES  FINGERPRINT
eu-1     voter         leader  1200     AAAA
reports  read-replica  up      -        BBBB

node       reports, read-replica of region eu of acme, ready
version    bizra v1; federation document version 2
attested   1200 entries, up to 2001-09-09T01:46:40Z; all entries are attested
regions    2 of 2 regions are signing; a certificate requires 2.
retention  all entries
join       /dns4/eu.example.org/tcp/4420/p2p/12D3Voter
`
	var out strings.Builder
	printStatus(&out, s)
	if got := terminal.Layout(out.String(), 0); got != want {
		t.Errorf("status prints\n%swant\n%s", got, want)
	}
}
