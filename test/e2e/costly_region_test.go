package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// applyToolPatterns gives a region a rule of its own with many tool names. That needs no other region's approval.
func applyToolPatterns(t *testing.T, r *Region, count int) {
	var names []string
	for i := range count {
		names = append(names, "t"+strconv.FormatInt(int64(i), 36))
	}
	rules := filepath.Join(r.Dir, "rules.yaml")
	text := "rules:\n  - {name: many, deny: {tool: [" + strings.Join(names, ", ") + "]}, message: No.}\n"
	check.NoError(t, os.WriteFile(rules, []byte(text), 0o600))
	r.MustBizra("constitution", "apply", rules, "--layer", "region", "--yes",
		"--operator-key", r.Operator, "--node", r.Voters[0].Ready.HTTP)
}

// callLongTools submits allowed calls whose tool has a name of 1,024 bytes.
func callLongTools(t *testing.T, r *Region, agent *workload.Agent, calls int) {
	for i := range calls {
		step := workload.TransitionStep(fmt.Sprint("costly-", i), "computing", agent.Known.Document, "r")
		step.Data["region"] = r.Name
		step.Data["tool"] = strings.Repeat("é", 512)
		mustAck(t, agent, step)
	}
}

func timeToAttest(t *testing.T, agent *workload.Agent, region, session string) time.Duration {
	began := time.Now()
	acked := mustAck(t, agent, workload.OpenStep(region, session))
	_, err := agent.Client.Await(t.Context(), acked.Receipt.Digest, outcome.FinalityAttested)
	check.NoError(t, err)
	return time.Since(began)
}

func mirroredSize(t *testing.T, at *Region, origin string) int64 {
	status := check.Must(at.Voters[0].Status(t.Context()))
	isOrigin := func(r wire.RegionStatus) bool { return r.Region == origin }
	return status.Regions[slices.IndexFunc(status.Regions, isOrigin)].Size
}

// Region d runs unmodified programs. It prepares its entries while the others are down, so that they arrive at once.
func TestCostlyRegion_DoesNotDelayOtherCertificates(t *testing.T) {
	const calls, samplesMin, limit = 60, 20, 2 * time.Second
	t.Setenv("GOMAXPROCS", "1") // for the nodes

	a, b, c, d := bootstrapFourRegions(t)
	payer := a.Agent("payer", &workload.Record{}, a.Voters...)
	liar := d.Agent("liar", &workload.Record{}, d.Voters...)
	applyToolPatterns(t, d, 4096)

	for _, r := range []*Region{a, b, c} {
		r.Voters[0].Stop()
	}
	callLongTools(t, d, liar, calls)
	size := check.Must(d.Voters[0].Status(t.Context())).Ledger.Size
	d.Voters[0].Stop()

	for _, r := range []*Region{a, b, c} {
		r.Voters[0].Start()
	}
	timeToAttest(t, payer, "a", "warm")

	d.Voters[0].Start(joinFlags(a, b, c)...)
	isReplayed := func() bool { return min(mirroredSize(t, b, "d"), mirroredSize(t, c, "d")) >= size }
	var waits []time.Duration
	for len(waits) < samplesMin || !isReplayed() {
		waits = append(waits, timeToAttest(t, payer, "a", fmt.Sprint("during-", len(waits))))
	}

	longest := slices.Max(waits)
	t.Logf("the longest of %d waits took %v", len(waits), longest)
	if check.TooSlow(longest, limit) {
		t.Errorf("%d entries of region d delayed a certificate of region a by %v, want at most %v", calls, longest, limit)
	}
}
