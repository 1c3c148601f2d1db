//go:build monitoring

package e2e

import (
	"context"
	"encoding/json"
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

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestMonitoring runs the queries in deploy/monitoring on a real Prometheus that scrapes four regions. Then it stops
// regions and voters, and recovers a region, each of which must alert. `make check-monitoring` runs it.
func TestMonitoring(t *testing.T) {
	// On a fresh machine, compiling takes longer than the test waits for data.
	checker := filepath.Join(t.TempDir(), "check")
	if out, err := program.Command(t, "go", "-C", "deploy/monitoring", "build", "-o", checker, ".").CombinedOutput(); err != nil {
		t.Fatalf("build deploy/monitoring: %v\n%s", err, out)
	}
	regions := BootstrapFederation(t, Options{
		Name:       "watched",
		Federation: []string{"--market-supply", "1000000", "--market-resource", "gpu=64@2.5"},
	}, "a", "b", "c", "d")
	server := startPrometheus(t, regions)
	server.await(t, "all voters are healthy", `count(bizra_finding{severity="ok"}) == 12`)

	// This takes up to 30 s, and the panels show work for only a minute.
	server.await(t, "gossip arrives in each region, from itself and from others",
		`count(sum by (region, from) (rate(bizra_gossip_latency_seconds_count[5m])) > 0) == 8`)
	for _, r := range regions {
		generateMonitoredLoad(t, r)
	}

	Await(t, "wait until every panel has data", func(ctx context.Context) error {
		if report, err := exec.CommandContext(ctx, checker, "--check", string(server)).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, report)
		}
		return nil
	})
	for _, query := range []string{ // a rate of 0 would also fill a panel
		`sum by (region) (bizra_raft_commit_seconds_count)`,
		`min by (region) (bizra_disk_sync_seconds_count)`,
		`max by (region) (bizra_attest_certificate_seconds_count)`,
		`sum by (region) (bizra_fate_composite_bucket{le="0.9499"})`, // the denied call
	} {
		server.await(t, "all regions have "+query, `count(`+query+` > 0) == 4`)
	}
	server.await(t, "nodes have names", `bizra_node_info{region="a", node="a-1"}`)

	checkOutagesAlert(t, server, regions)
}

// checkOutagesAlert causes one outage after another in a healthy federation of four regions, and awaits their alerts.
func checkOutagesAlert(t *testing.T, server prometheus, regions []*Region) {
	awaitAlert := func(situation, labels string) {
		t.Helper()
		server.await(t, situation, `count(ALERTS{alertstate="firing", `+labels+`}) == 1`)
	}
	stopRegion := func(r *Region) {
		for _, voter := range r.Voters {
			voter.Kill()
		}
	}

	server.await(t, "no finding or outage alerts",
		`absent(ALERTS{alertname=~"Bizra(Fault|Warning|Notice|RegionDown|NodeDown)"})`)

	a, b, c, d := regions[0], regions[1], regions[2], regions[3]
	stopRegion(d)
	awaitAlert("region d is down", `alertname="BizraRegionDown", severity="critical", region="d"`)
	awaitAlert("one of four regions is down", `severity="warning", region="b", code="region-silent"`)

	stopRegion(c)
	b.Agent("unattested", &workload.Record{}, b.Voters...)
	awaitAlert("two of four regions are down", `severity="critical", region="b", code="not-attested"`)

	a.Leader().Kill()
	awaitAlert("one of three voters is down", `severity="critical", region="a", code="voter-silent"`)
	awaitAlert("a target is down", `alertname="BizraNodeDown", region="a"`)

	leader := a.Leader()
	survivor := a.Others(leader)[0]
	leader.Kill()
	awaitAlert("region a has no quorum", `severity="critical", region="a", code="no-leader"`)

	// Without open HTTP, Prometheus has only the role of its token.
	survivor.Stop()
	recoveryDrill{t, a, survivor, []string{"--yes", "--timeout", "1s"}}.mustSucceed()
	survivor.Start("--open-http=false")
	awaitAlert("region a is not reopened yet", `severity="critical", region="a", code="operators-only"`)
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

// startPrometheus starts a Prometheus that scrapes regions every 2 s. It has the alert rules, but waits only five
// seconds before an alert fires; alerts_test.yaml covers the real delays. Its token is valid in the first region.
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

	var created struct{ Token string }
	out := regions[0].MustBizra("access", "token", "--name", "prometheus", "--role", "agent", "--json",
		"--operator-key", regions[0].Operator, "--node", regions[0].Voters[0].Ready.HTTP)
	check.NoError(t, json.Unmarshal([]byte(out), &created))

	rules = regexp.MustCompile(`(?m)^( +for:) .*`).ReplaceAll(rules, []byte("$1 5s"))
	config := fmt.Sprintf(`global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [%s]
scrape_configs:
  - job_name: bizra
    authorization: {credentials: %s}
    static_configs:
`, write("alerts.yaml", rules), created.Token)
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

// await waits until a query returns anything.
func (p prometheus) await(t *testing.T, what, query string) {
	t.Helper()
	ask := func(ctx context.Context, query string) ([]byte, error) {
		return fetch(ctx, string(p)+"/api/v1/query?query="+url.QueryEscape(query))
	}

	Await(t, "wait until Prometheus sees that "+what, func(ctx context.Context) error {
		if text, err := ask(ctx, query); err != nil || strings.Contains(string(text), `"value":`) {
			return err
		}
		alerts, err := ask(ctx, "ALERTS")
		return errors.Join(fmt.Errorf("%s has no result; the alerts are %s", query, alerts), err)
	})
}
