package ui_test

import (
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// newUnhealthySite serves the pages of a federation in which the first regions and nodes each have a problem.
func newUnhealthySite(t *testing.T, regions, readReplicas int) *site {
	t.Helper()
	s := &wire.Status{
		Federation: "acme",
		Region:     "eu",
		Node:       "eu-1",
		NodeKey:    "k1",
		Role:       wire.RoleVoter,
		Ready:      true,
		Addresses:  []string{"/ip4/192.0.2.1/tcp/4420/p2p/12D3"},
		Disk:       &wire.DiskStatus{FreeBytes: 1 << 40, FreeFiles: 1 << 20, MinBytes: 1 << 28},
		Raft:       wire.RaftStatus{Leader: "k1", Term: 14},
		Ledger:     wire.LedgerStatus{Size: 100},
		Voters: []wire.VoterStatus{
			{Name: "eu-1", NodeKey: "k1", Suffrage: "voter", Leader: true},
			{
				Name:        "eu-2",
				NodeKey:     "k2",
				Suffrage:    "voter",
				Term:        13,
				Entries:     99,
				Disk:        &wire.DiskStatus{FreeBytes: 1 << 20, FreeFiles: 1 << 20, MinBytes: 1 << 28},
				ClockMillis: -9000,
			},
			{Name: "eu-3", NodeKey: "k3", Suffrage: "voter", Silent: true},
			{Name: "eu-4", NodeKey: "k4", Suffrage: wire.SuffrageAwaited, Detail: "it has no address"},
		},
		Nodes: []wire.NodeStatus{
			{Name: "eu-1", NodeKey: "k1", Fingerprint: "F1", Role: "voter", State: "up", Leader: true, Entries: 100},
			{Name: "eu-2", NodeKey: "k2", Role: "voter", State: "up", Entries: 99},
			{Name: "eu-3", NodeKey: "k3", Role: "voter", State: "down"},
			{Name: "eu-4", NodeKey: "k4", Role: wire.SuffrageAwaited, State: "down"},
			{Name: "gone", Role: "read-replica", State: "down"},
			{Name: "forgotten", Role: "read-replica", State: "unknown"},
		},
		Regions: []wire.RegionStatus{
			{Region: "good", Following: true, Size: 7},
			{Region: "liar", Evidence: true},
			{Region: "other-rules", Diverged: "entry 7"},
			{Region: "slow", Following: true, LagEntries: 1200, LagMillis: 3_600_000, Size: 9},
			{Region: "away", Silent: true},
		},
	}

	for len(s.Regions) < regions-1 {
		s.Regions = append(s.Regions, wire.RegionStatus{
			Region:    fmt.Sprint("r", len(s.Regions)),
			Following: true,
			Size:      7,
		})
	}

	s.Attestation.Needed = 2 * regions / 3
	n := &wire.Network{
		Regions: []wire.NetworkRegion{{Region: "eu", Attested: 98, Cosigners: []string{"good", "slow"}}},
		Commit:  wire.Latency{MedianMillis: 4, P99Millis: 7.25},
		Nodes:   []wire.Peer{{NodeKey: "k2", RTTMillis: 0.6}},
	}

	for i, o := range s.Regions {
		r := wire.NetworkRegion{
			Region:      o.Region,
			Leader:      o.Region + "-2",
			Voters:      3,
			VotersAlive: 2,
			Alive:       6,
			RTTMillis:   16,
			Attested:    4,
			Time:        outcome.Time(time.Now().UnixMilli()),
		}

		for j := range s.Attestation.Needed {
			r.Cosigners = append(r.Cosigners, s.Regions[(i+1+j)%len(s.Regions)].Region)
		}
		n.Regions = append(n.Regions, r)
	}

	for i := range readReplicas {
		name := fmt.Sprint("m", i)
		s.Nodes = append(s.Nodes, wire.NodeStatus{Name: name, NodeKey: name, Role: "read-replica", State: "up"})
		n.Nodes = append(n.Nodes, wire.Peer{NodeKey: name, RTTMillis: 11, ClockMillis: new(int64(3))})
	}

	const voters = 4
	listed := min(len(s.Nodes), voters+wire.ListedReadReplicasMax)
	s.NodesOmitted = len(s.Nodes) - listed
	s.Nodes = s.Nodes[:listed]
	s.Findings = status.Diagnose(s, time.Now())

	mux := http.NewServeMux()
	for path, v := range map[string]any{
		"/v1/status": s, "/v1/network": n, "/v1/tree": nil, "/v1/entries": nil,
		"/v1/evidence/liar": wire.Evidence{Region: "liar", Evidence: []byte("two")},
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			v := v
			if v == nil {
				v = largeTreeResponse(r)
			}
			w.Header().Set("Content-Type", wire.MediaJSON)
			if err := json.NewEncoder(w).Encode(v); err != nil {
				t.Error(err)
			}
		})
	}

	node := httptest.NewServer(mux)
	t.Cleanup(node.Close)
	c, err := client.New(client.Config{URLs: []string{node.URL}, RetriesMax: -1, Stale: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return newSite(t, func(cfg *ui.Config) { cfg.Region, cfg.Document = c, "" })
}

// wordsByRow returns the words in the rows of a page's tables, by id.
func wordsByRow(text string) map[string]string {
	rows := map[string]string{}
	for _, row := range regexp.MustCompile(`(?s)<tr id="(.*?)">(.*?)</tr>`).FindAllStringSubmatch(text, -1) {
		rows[row[1]] = strings.Join(strings.Fields(html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(row[2], " "))), " ")
	}
	return rows
}

// TestNetworkPage_ShowsRegionAndNodeStates: the page shows the state of each region and node beside its name.
func TestNetworkPage_ShowsRegionAndNodeStates(t *testing.T) {
	check.E2E(t)

	s := newUnhealthySite(t, 6, 1)
	text := s.get("/network", http.StatusOK)
	rows := wordsByRow(text)
	for id, want := range map[string]string{
		"region-eu":          "eu you are here eu-1 2 of 3 1 100 98 source",
		"region-good":        "good good-2 2 of 3 4 16 ms 7 4 up to date",
		"region-liar":        "liar convicted liar-2 2 of 3 4 16 ms 4 not syncing",
		"region-other-rules": "other-rules diverged other-rules-2 2 of 3 4 16 ms 4 not syncing",
		"region-slow":        "slow behind slow-2 2 of 3 4 16 ms 9 4 1,200 behind",
		"region-away":        "away silent unknown unknown 16 ms 4 not syncing", //nolint:dupword // cells of a row
		"cosigned-eu":        "eu signed signed signed none",                    //nolint:dupword // cells of a row
		"node-eu-1":          "eu-1 this node F1 Leader 14 100 1.1 TB",
		"node-eu-2":          "eu-2 Follower 13 99 0.6 ms −9 s 1.0 MB",
		"node-eu-3":          "eu-3 Voter down",
		"node-eu-4":          "eu-4 Joining voter down: it has no address",
		"node-m0":            "m0 Read replica 11 ms +3 ms",
		"node-gone":          "gone Read replica down",
		"node-forgotten":     "forgotten Read replica unknown",
	} {
		if rows[id] != want {
			t.Errorf("the row %s is %q, want %q", id, rows[id], want)
		}
	}

	for _, want := range []string{
		"4 of 6 regions are signing; a certificate requires 5.", "New entries cannot be attested", "p99; median 4 ms",
		`href="/network/evidence/liar"`,
		"bizra invite workstation<", "bizra invite read-replica<",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the page has no %q", want)
		}
	}

	if got := s.get("/network/evidence/liar", http.StatusOK); got != `{"region":"liar","evidence":"dHdv"}`+"\n" {
		t.Errorf("the evidence is %s", got)
	}
	s.get("/network/evidence/good", http.StatusNotFound)
}

// TestNetworkPage_ScalesToHundredRegions: the page has every region and cosignature, but no cell for each, and a
// limited number of read replicas.
func TestNetworkPage_ScalesToHundredRegions(t *testing.T) {
	check.E2E(t)

	text := newUnhealthySite(t, 100, 100).get("/network", http.StatusOK)
	for part, want := range map[string]int{
		`<tr id="region-`:  100,
		" 0h0":             2 + 99*66,
		`<tr id="node-`:    4 + 100,
		"2 more not shown": 1,
		`<td class="c`:     0,
	} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("the page has %q %d times, want %d", part, got, want)
		}
	}
}
