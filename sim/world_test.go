package sim

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestMain collects garbage as rarely as cmd/bizra-sim. With the default, a fifth of the time is spent on it.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}

// withTestbed runs a test on a world in virtual time, and audits the world at the end.
func withTestbed(t *testing.T, change func(*world.Config), run func(t *testing.T, w *testbed)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		cfg := world.Config{Dir: dir}
		if os.Getenv("SIM_LOG") != "" {
			cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
		}
		if change != nil {
			change(&cfg)
		}

		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		start := time.Now()
		w, err := startTestbed(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}

		t.Logf("bootstrapped after %v with %d goroutines", time.Since(start), runtime.NumGoroutine())
		defer func() {
			if err := w.Auditor.Audit(); err != nil {
				t.Error(err)
			}
			for _, i := range w.Auditor.Invariants() {
				t.Logf("%s: checked %d times", i.Name(), i.Checks())
			}
			if err := w.Close(); err != nil {
				t.Error(err)
			}
		}()

		run(t, w)
	})
}

// withOwnLedgers is like bubble, but each node executes every ledger itself. [TestScenarios] runs the same faults with
// shared results.
func withOwnLedgers(t *testing.T, change func(*world.Config), run func(t *testing.T, w *testbed)) {
	t.Helper()
	withTestbed(t, func(c *world.Config) {
		if change != nil {
			change(c)
		}
		c.OwnLedgers = true
	}, run)
}

// TestCertificates_FormWithinLatencyBound: every node sees that committed proofs are attested, and a seal is certified almost as fast as the latencies
// allow. Two things save a hundred milliseconds: the barrier after a seal, and asking the voters again at once.
func TestCertificates_FormWithinLatencyBound(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		s := newSealTimes()
		last := map[string]int64{}
		for round := range 4 {
			for _, r := range w.Regions() {
				last[r] = w.mustSubmit(t, r, 1)
			}
			w.sleepAndAudit(t, 4*time.Second)
			if round == 0 { // the nodes are connected now
				w.Auditor.Listen(s.observe)
			}
		}

		const floor = 2*world.LatencyFar + 2*commitTrip
		for _, r := range w.Regions() {
			w.awaitAttestedOnAllNodes(t, 10*time.Second, r, last[r])
			if len(s.took[r]) < 3 {
				t.Fatalf("%d certificates of %s were timed", len(s.took[r]), r)
			}
			slices.Sort(s.took[r])
			if median := s.took[r][len(s.took[r])/2]; float64(median) > latencyBound*float64(floor) {
				t.Errorf("half of the certificates of %s took more than %v, bound %.1f times %v",
					r, median, latencyBound, floor)
			}
		}

		if err := w.Auditor.Audit(); err != nil {
			t.Fatal(err)
		}

		for _, i := range w.Auditor.Invariants()[:5] {
			if i.Checks() == 0 {
				t.Errorf("%s was not checked", i.Name())
			}
		}
	})
}

// TestWorld_VoterAddressesMatchDocument, in a federation with regions of different size. If the addresses in the document
// were wrong, all nodes would send each other the addresses of all voters.
func TestWorld_VoterAddressesMatchDocument(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Nodes = 14 }, func(t *testing.T, w *testbed) {
		for _, r := range w.Fed.Document.Regions {
			for i, n := range w.Voters(r.Name) {
				if there := n.Host.Addrs()[0].String(); !slices.Equal(r.Voters[i].Addresses, []string{there}) {
					t.Errorf("%s is at %s, the document says %v", n.Name(), there, r.Voters[i].Addresses)
				}
			}
		}
	})
}

// TestReadReplica_HundredsFollowOneVoter starts more read replicas than a voter has shared streams for.
func TestReadReplica_HundredsFollowOneVoter(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 1, 270 }, func(t *testing.T, w *testbed) {
		if took := w.Auditor.Age(); took > 5*time.Second {
			t.Errorf("the read replicas were ready after %v, want them all to follow their voter at once", took)
		}
	})
}
