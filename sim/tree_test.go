package sim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

// checkTree checks the report of a tree that ran in one process.
func checkTree(t *testing.T, rep *report.Report) {
	t.Helper()
	if rep.Working.AtOnce != rep.Regions || rep.Tree.NodesAlive != rep.Nodes || len(rep.Tree.Levels) != leafDepth || len(rep.Timings) != leafDepth+1 {
		t.Fatalf("%d of %d regions worked at once; the tree of %d nodes is %+v",
			rep.Working.AtOnce, rep.Regions, rep.Nodes, rep.Tree)
	}

	timed, above := 0, report.Level{}
	for i, l := range rep.Tree.Levels {
		if l.Bundles != l.Federations*l.Regions || l.BundleBytes <= above.BundleBytes || l.ToRootMS.P50 <= 0 || i > 0 && l.Anchors < l.Bundles {
			t.Errorf("below %+v is %+v; want a bundle and an anchor of each region, and larger bundles", above, l)
		}
		timed, above = timed+rep.Timings[i].Count, l
	}

	if timed != rep.Proofs.Committed {
		t.Errorf("%d of %d committed proofs reached the root", timed, rep.Proofs.Committed)
	}
	if p := rep.Timings[leafDepth]; p.Name != "pattern" || p.Count != rep.Tree.Levels[1].Federations*rep.Nodes {
		t.Errorf("want the time of a pattern from below each middle federation to each of %d nodes: %+v", rep.Nodes, p)
	}
	checkShown(t, rep, "The parent rejected both")
}

// checkShown checks that the table and the page contain a text.
func checkShown(t *testing.T, rep *report.Report, want string) {
	t.Helper()
	for _, write := range []func(io.Writer) error{rep.Table, rep.HTML} {
		var b strings.Builder
		if err := write(&b); err != nil || !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
			t.Errorf("the report lacks %q (%v): %.3000s", want, err, &b)
		}
	}
}

// tinyTree has a root, a middle federation and two leaves, each with two regions of one voter.
func tinyTree(change func(*Tree)) Plan {
	p := Plan{
		Config: world.Config{Nodes: 8, Regions: 2, Voters: 1, Seed: 1},
		Work:   Workload{Rate: 4, Duration: 2 * time.Second},
		Tree:   Tree{ParentRegions: 2, LeafNodes: 4},
	}
	change(&p.Tree)
	return p
}

func TestTree_Layout(t *testing.T) {
	for _, c := range []struct {
		nodes, shares int
		want          string // in the error
	}{
		{10_000, 1, ""},
		{100_001, 100, ""},
		{treeNodesMax, 1000, ""},
		{100, 1, "too few"},
		{100_000, 2, "use more shares"},
		{10_000, 21, "must not exceed the number of leaves"},
		{treeNodesMax + 1, 1000, "at most 1000000 nodes"},
	} {
		p := Plan{
			Config: world.Config{Nodes: c.nodes, Regions: 7},
			Tree:   Tree{ParentRegions: 13, LeafNodes: 500, Shares: c.shares, Out: "out"},
		}
		if err := p.CheckSize(); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%d nodes in %d shares: %v, want %q", c.nodes, c.shares, err, c.want)
		}

		sum := 0
		for _, b := range p.withDefaults().layout() {
			sum += b.plan.Config.Nodes
		}

		if c.want == "" && sum != c.nodes {
			t.Errorf("a tree of %d nodes has %d", c.nodes, sum)
		}
	}
}

// TestTree_ReplaysSharesAndRejectsDamagedOnes runs two shares and their replay. Then it damages a file in several ways,
// and the replay must fail each time.
func TestTree_ReplaysSharesAndRejectsDamagedOnes(t *testing.T) {
	dir, committed := t.TempDir(), 0
	replay := tinyTree(func(x *Tree) { x.Replay = dir })
	for i := range 2 {
		if _, err := Simulate(t.Context(), replay, nil); !strings.Contains(fmt.Sprint(err), fmt.Sprintf("share %d is missing", i)) {
			t.Fatalf("a replay of %d of 2 shares: %v", i, err)
		}

		rep, err := Simulate(t.Context(), tinyTree(func(x *Tree) {
			x.Share = i
			x.Shares = 2
			x.Out = dir
		}), nil)
		if err != nil || !rep.OK() || rep.Nodes != 2 {
			t.Fatalf("share %d: %v, %+v", i, err, rep)
		}
		committed += rep.Proofs.Committed
	}
	rep, err := Simulate(t.Context(), replay, nil)
	if err != nil || !rep.OK() {
		t.Fatalf("replay the shares: %v, %+v; want a successful run", err, rep)
	}
	if rep.Nodes != 8 || rep.Tree.NodesAlive != 4 || rep.Tree.Levels[2].Bundles != 4 || rep.Proofs.Committed != committed+rep.Timings[0].Count+rep.Timings[1].Count {
		t.Errorf("the replay has %d nodes, the proofs %+v and the tree %+v; the shares committed %d",
			rep.Nodes, rep.Proofs, rep.Tree, committed)
	}
	checkShown(t, rep, "not all running concurrently")

	good, err := os.ReadFile(sharePath(dir, 1))
	check.NoError(t, err)
	for want, damage := range map[string]func(s *shareFile, leaf *leafRecord){
		"use the same flags": func(s *shareFile, _ *leafRecord) {
			s.Run = strings.Replace(s.Run, "seed 1", "seed 2", 1)
		},
		"does not match the other shares": func(s *shareFile, _ *leafRecord) { s.Shares = 1 },
		"invalid share file": func(s *shareFile, _ *leafRecord) {
			s.Run = strings.Repeat("x", shareBytesMax)
		},
		"missing report":                         func(s *shareFile, _ *leafRecord) { s.Report.Violations = 1 },
		"missing federation document for leaf-1": func(_ *shareFile, l *leafRecord) { l.Document[9]++ },
		"no certificate for leaf-1":              func(_ *shareFile, l *leafRecord) { clear(l.Regions) },
		"is unknown":                             func(_ *shareFile, l *leafRecord) { l.Regions["z"] = l.Regions["a"] },
		"out of range": func(_ *shareFile, l *leafRecord) {
			l.Regions["a"].Certificates[0].At = time.Hour
		},
		"only anchor its own ledger": func(_ *shareFile, l *leafRecord) { l.Regions["a"] = l.Regions["b"] },
		"does not verify":            func(_ *shareFile, l *leafRecord) { l.Regions["a"].Sample.Path[0][0]++ },
		InvariantRoot: func(_ *shareFile, l *leafRecord) {
			r := l.Regions["a"]
			r.Sample.Index += 1000
			l.Regions["a"] = r
		},
	} {
		if want == "invalid share file" && !check.E2EEnabled() {
			continue // it encodes and parses 32 MiB
		}

		var s shareFile
		check.NoError(t, json.Unmarshal(good, &s))
		damage(&s, s.Leaves["leaf-1"])
		text, err := json.Marshal(&s)
		check.NoError(t, err)
		check.NoError(t, os.WriteFile(sharePath(dir, 1), text, 0o600))
		rep, err := Simulate(t.Context(), replay, nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(rep.Broken)
		}
		if !strings.Contains(got, want) {
			t.Errorf("the replay of a damaged share ends with %.500s, want %q", got, want)
		}
	}
}

func FuzzShare(f *testing.F) {
	plan := tinyTree(func(x *Tree) { x.Replay = "unused" }).withDefaults()
	x := &tree{run: newRun(plan, nil)}
	leaves := plan.layout()[2:]
	document := leaves[0].plan.Config.Federation(applyDefaultGovernance, leaves[0].plan.Config.Change).Document.Canonical()
	text, err := json.Marshal(&shareFile{
		Run: plan.identity(), Shares: 2, Report: &report.Report{Nodes: 2},
		Leaves: map[string]*leafRecord{
			"leaf-0": {document, map[string]regionRecord{"a": {Certificates: []certificateRecord{{Note: "note"}}}}},
		},
	})
	if _, unread := x.readShare(bytes.NewReader(text), 0, leaves); err != nil || unread != nil {
		f.Fatal(err, unread)
	}

	f.Add(text)
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := x.readShare(bytes.NewReader(text), 0, leaves); err == nil {
			new(report.Report).Add(s.Report)
			if !bytes.Equal(leaves[0].record.Document, document) {
				t.Errorf("a share with another document was accepted: %s", text)
			}
		}
	})
}
