package node

import (
	"errors"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
	"github.com/bizra/bizra/test/kit/metricstest"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestMetrics_CountScoresOnce compares the histograms with the receipts of an accepted and a refused step, each sent
// twice.
func TestMetrics_CountScoresOnce(t *testing.T) {
	check.E2E(t)

	n, err := Start(t.Context(), Config{
		DataDir: fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration).DataDir(t, "a", 0),
		HTTP:    "127.0.0.1:0",
		API:     api.Config{Open: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, n)

	awaitReady(t, n)
	c, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	known, err := c.Context(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	agent := workload.Agent{Client: c, Signer: client.Sender{Key: fsmtest.Key("builder")}, Known: known}
	type series struct{ name, label string }
	want := map[series][]float64{}
	add := func(name, label string, v float64) { want[series{name, label}] = append(want[series{name, label}], v) }
	submit := func(step workload.Step, accepted bool) (head string) {
		t.Helper()
		proof, err := agent.Sign(step)
		if err != nil {
			t.Fatal(err)
		}

		var r *outcome.Receipt
		for range 2 {
			r, err = c.Submit(t.Context(), proof.Canonical())
			if err != nil || r.Accepted() != accepted || r.Agent == nil {
				t.Fatalf("submit %s: %+v, %v; want the agent's standing, and accepted = %v", step.Action, r, err, accepted)
			}
		}

		if r.Fate != nil && r.Fate.HasMeasuredEthics() {
			add("bizra_fate_composite", "", r.Fate.Composite)
		}
		if r.Fate != nil {
			for _, score := range r.Fate.Scores.All() {
				if score.Measured() {
					add("bizra_fate_score", score.Name, float64(score.Value))
				}
			}
		}

		if r.NTU != nil {
			add("bizra_ntu_belief", "", r.NTU.Belief)
		}
		return r.Head
	}

	head := submit(workload.OpenStep("a", "s"), true)
	refund := workload.TransitionStep("s", "computing", head, "")
	refund.Data["effects"] = []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}
	refund.Data["tool"] = "Bash" // the fidelity of an unknown tool is not measured
	refund.Data["input"] = map[string]any{"command": "cat notes.txt"}
	submit(refund, false)
	head = submit(workload.TransitionStep("s", "computing", head, ""), true)
	submit(workload.TransitionStep("s", "validated", head, ""), true)
	if len(want) != 6 {
		t.Fatalf("the receipts have only the scores %v", want)
	}

	for s, values := range want {
		total := 0.0
		for _, v := range values {
			total += v
		}

		var count, sum float64
		check.Within(check.Patience, func() bool { // the leader responds before it updates the metrics
			count, sum = metricstest.Samples(t, n.registry, s.name, s.label)
			return int(count) >= len(values)
		})
		if int(count) != len(values) || math.Abs(sum-total) > 1e-9 {
			t.Errorf("%v has %v samples with the sum %v, want %v", s, count, sum, values)
		}
	}
}

// TestMetrics_MatchAlertsAndReference checks that a running node has each metric in the alerts, the dashboards and the
// runbook, and that the reference has each metric of the node.
func TestMetrics_MatchAlertsAndReference(t *testing.T) {
	check.E2E(t)

	files, err := filepath.Glob("../deploy/monitoring/dashboards/*.json")
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, file := range append(files, "../deploy/monitoring/alerts.yaml", "../docs/cluster/operations.md", "../docs/cluster/runbooks.md",
		"../docs/cluster/upgrade.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, regexp.MustCompile(`\bbizra_\w+`).FindAllString(string(text), -1)...)
	}

	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "bizra_lake_") }) // another program's; test/repo checks them
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) < 30 {
		t.Fatalf("only %d metrics are named", len(names))
	}

	n, err := Start(t.Context(), Config{DataDir: fsmtest.New(2, 1, fsmtest.Market).DataDir(t, "a", 0), HTTP: "127.0.0.1:0", API: api.Config{Open: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	awaitReady(t, n)
	var exported [][]string // the line, name and type of each metric
	missing := func() (list []string) {
		res, err := http.Get(n.HTTPAddress() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}

		text, err := io.ReadAll(res.Body)
		if err := errors.Join(err, res.Body.Close()); err != nil {
			t.Fatal(err)
		}

		for _, name := range names {
			if !strings.Contains(string(text), "\n"+name) {
				list = append(list, name)
			}
		}

		exported = regexp.MustCompile(`(?m)^# TYPE (bizra_\w+) (\w+)`).FindAllStringSubmatch(string(text), -1)
		return list
	}
	if !check.Within(check.Patience, func() bool { return len(missing()) == 0 }) { // copies are opened in the background
		t.Fatalf("the node has no metrics %v", missing())
	}

	reference := manual.Read(t, "../docs/reference/metrics.md")
	for _, metric := range exported {
		if name, kind := metric[1], metric[2]; !strings.Contains(reference, "`"+name+"` | "+kind) {
			t.Errorf("the node has the %s %s, which docs/reference/metrics.md lacks", kind, name)
		}
	}
}
