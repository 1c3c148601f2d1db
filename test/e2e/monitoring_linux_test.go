//go:build monitoring

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestMonitoring runs the queries in deploy/monitoring on a real Prometheus that scrapes two regions. Then it kills
// voters until a region has no leader. `make check-monitoring` runs it.
func TestMonitoring(t *testing.T) {
	// On a fresh machine, compiling takes longer than the test waits for data.
	checker := filepath.Join(t.TempDir(), "check")
	if out, err := program.Command(t, "go", "-C", "deploy/monitoring", "build", "-o", checker, ".").CombinedOutput(); err != nil {
		t.Fatalf("build deploy/monitoring: %v\n%s", err, out)
	}
	regions := BootstrapFederation(t, Options{
		Name:       "watched",
		Federation: []string{"--market-supply", "1000000", "--market-resource", "gpu=64@2.5"},
	}, "a", "b")
	server := startPrometheus(t, regions)
	await := func(what string, within time.Duration, done func() bool) {
		t.Helper()
		if !check.Within(within, done) {
			t.Fatalf("Prometheus did not see within %v that %s", within, what)
		}
	}
	await("all voters are up", Patience, func() bool {
		return server.hasResults(t, `count(up{job="bizra"} == 1) == 6 and count(bizra_node_ready == 1) == 6`)
	})
	// This takes up to 30 s, and the panels show work for only a minute.
	await("gossip arrives in each region from both", Patience, func() bool {
		return server.hasResults(t, `count(sum by (region, from) (rate(bizra_gossip_latency_seconds_count[5m])) > 0) == 4`)
	})
	for _, r := range regions {
		generateMonitoredLoad(t, r)
	}
	var report []byte
	await("every panel has data", Patience, func() bool {
		var err error
		report, err = exec.CommandContext(t.Context(), checker, "--check", string(server)).CombinedOutput()
		t.Logf("%s", report)
		return err == nil
	})
	for _, query := range []string{ // a rate of 0 would also fill a panel
		`sum by (region) (bizra_raft_commit_seconds_count)`,
		`max by (region) (bizra_attest_certificate_seconds_count)`,
		`sum by (region) (bizra_fate_composite_bucket{le="0.9499"})`, // the denied call
	} {
		await("both regions have "+query, Patience, func() bool { return server.hasResults(t, `count(`+query+` > 0) == 2`) })
	}

	const down, leaderless = `ALERTS{alertname="BizraNodeDown", alertstate="firing", region=%q}`, `ALERTS{alertname="BizraNoLeader", alertstate="firing", region=%q}`
	fires := func(alert, region string) bool { return server.hasResults(t, fmt.Sprintf(alert, region)) }
	if fires(down, "a") || fires(leaderless, "a") {
		t.Fatal("an alert fires although all voters are up")
	}
	a := regions[0]
	a.Leader().Kill()
	await("a node is down", Patience, func() bool { return fires(down, "a") })
	next := a.Leader()
	await("there is a new leader", Patience, func() bool {
		return server.hasResults(t, `sum(bizra_raft_leading{region="a"}) == 1`) && !fires(leaderless, "a")
	})
	next.Kill()
	await("region a has no leader", Patience, func() bool { return fires(leaderless, "a") })
	if fires(down, "b") || fires(leaderless, "b") {
		t.Error("an alert fires for region b, which is healthy")
	}
}

// generateMonitoredLoad submits accepted proofs, and one that FATE refuses.
func generateMonitoredLoad(t *testing.T, r *Region) {
	t.Helper()
	agent := r.Agent("worker-"+r.Name, &workload.Record{}, r.Voters...)
	walks, err := agent.OpenAll(t.Context(), []string{"s-1", "s-2", "s-3"})
	if err == nil {
		_, err = workload.StepAll(t.Context(), 4, walks...)
	}
	if err != nil {
		t.Fatal(err)
	}

	opened, err := agent.Submit(t.Context(), workload.OpenStep(r.Name, "s-4"))
	if err != nil {
		t.Fatal(err)
	}

	// Only a step with targets has a measured SNR.
	rated := workload.TransitionStep("s-4", "computing", opened.Receipt.Head, "")
	rated.Data["targets"] = map[string]any{"signal": 1, "noise": 0}
	if _, err := agent.Submit(t.Context(), rated); err != nil {
		t.Fatalf("a step with a target: %v", err)
	}

	opened, err = agent.Submit(t.Context(), workload.OpenStep(r.Name, "s-5"))
	if err != nil {
		t.Fatal(err)
	}

	hidden := workload.TransitionStep("s-5", "computing", opened.Receipt.Head, "")
	hidden.Data["effects"] = []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}
	var refused *pci.Reject
	if _, err := agent.Submit(t.Context(), hidden); !errors.As(err, &refused) || refused.Code != pci.RejectFateViolation {
		t.Fatalf("a payment without its input: %v", err)
	}
}

// prometheus is the URL of a running Prometheus.
type prometheus string

// startPrometheus starts a Prometheus that scrapes regions every second. It has the alert rules, but waits only ten
// seconds before an alert fires.
func startPrometheus(t *testing.T, regions []*Region) prometheus {
	t.Helper()
	rules, err := os.ReadFile("../../deploy/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	config := fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%s]\nscrape_configs:\n  - job_name: bizra\n    static_configs:\n",
		write("alerts.yaml", regexp.MustCompile(`(?m)^( +for:) .*`).ReplaceAll(rules, []byte("$1 10s"))))
	for _, r := range regions {
		var targets []string
		for _, v := range r.Voters {
			targets = append(targets, fmt.Sprintf("%q", strings.TrimPrefix(v.Ready.HTTP, "http://")))
		}
		config += fmt.Sprintf("      - {targets: [%s], labels: {region: %s}}\n", strings.Join(targets, ", "), r.Name)
	}

	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	address := free.Addr().String()
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}

	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}

	c := exec.Command("prometheus", "--config.file", write("prometheus.yaml", []byte(config)), "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address)
	c.Stderr, c.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := c.Start(); err != nil {
		t.Fatalf("this test needs Prometheus: %v", err)
	}
	t.Cleanup(func() {
		_ = c.Process.Kill()
		_ = c.Wait()
		_ = log.Close()
		if text, err := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the log of Prometheus, %v:\n%s", err, text)
		}
	})

	server := prometheus("http://" + address)
	Await(t, "wait for Prometheus", func(ctx context.Context) error {
		_, err := fetch(ctx, string(server)+"/-/ready")
		return err
	})
	return server
}

// hasResults reports whether a query returns anything.
func (p prometheus) hasResults(t *testing.T, query string) bool {
	t.Helper()
	text, err := fetch(t.Context(), string(p)+"/api/v1/query?query="+url.QueryEscape(query))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(text), `"value":`)
}
