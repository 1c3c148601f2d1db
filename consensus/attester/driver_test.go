package attester

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/test/kit/testnet"
)

// With three regions, a certificate needs every cosignature. A fourth region could get the certificate before it has
// voted. It would then send nothing, and be asked whether it has that certificate.
func TestDriver_StartsNoExchangeWhileGossipWorks(t *testing.T) {
	runFederation(t, 3, true, func(t *testing.T, f *testFederation) {
		var before float64
		for n := int64(1); n <= 6; n++ {
			f.regions["a"].appendAndSeal()
			f.waitUntil(time.Second, "a certificate", func() bool { return f.regions["a"].isCertified(n) })
			testnet.Advance(time.Second)

			// Each region acknowledges one of the first certificates.
			if n == 2 {
				before = f.exchangeCount("succeeded")
			}
		}

		if started := f.exchangeCount("succeeded") + f.exchangeCount("failed") - before; started != 0 {
			t.Errorf("%v exchanges were started although gossip worked", started)
		}

		for _, v := range f.regions["a"].voters {
			// A follower may learn of the majority's agreement only after the certificate. It then measures nothing.
			if n := metricValue(t, v.registry, "bizra_attest_certificate_seconds", ""); n > 6 || n < 6 && f.regions["a"].isLeader(v) {
				t.Errorf("voter %d measured %v certificates", v.node.Index, n)
			}
			for _, of := range []string{"b", "c"} {
				if n := metricValue(t, v.registry, "bizra_attest_votes_missing", of); n != 0 {
					t.Errorf("voter %d misses %v votes of %s", v.node.Index, n, of)
				}
			}
		}

		if n := metricValue(t, f.regions["b"].voters[0].registry, "bizra_attest_voted_entries", "a"); n != 7 {
			t.Errorf("b voted for %v entries of a, want 7", n)
		}
	})
}

func TestDriver_MeasuresNoOldCertificatesAfterRestart(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		z := f.regions["a"]
		leader := z.voters[0]
		for n := int64(1); n <= 3; n++ {
			if n == 3 {
				leader.stop()
				leader.start()
			}

			testnet.Advance(5 * time.Second)
			before := metricValue(t, leader.registry, "bizra_attest_certificate_seconds", "")
			z.appendAndSeal()
			f.waitUntil(time.Minute, "a certificate", func() bool { return z.isCertified(n) })
			testnet.Advance(5 * time.Second)
			if added := metricValue(t, leader.registry, "bizra_attest_certificate_seconds", "") - before; added != 1 {
				t.Errorf("certificate %d was counted as %v", n, added)
			}
		}
	})
}

// TestDriver_SurvivesLeaderChangesAndRestarts: every voter is restarted and every leadership changes while
// messages are in flight.
func TestDriver_SurvivesLeaderChangesAndRestarts(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for n := range int64(3) {
			f.regions["a"].appendAndSeal()
			for round := range 3 {
				for _, name := range []string{"a", "b", "c", "d"} {
					z := f.regions[name]
					z.setLeader(z.voters[(round+int(n))%3])
					v := z.voters[round]
					v.stop()
					v.start()
				}
				testnet.Advance(700 * time.Millisecond)
			}

			f.waitUntil(2*time.Minute, "a certificate", func() bool { return f.regions["a"].isCertified(n + 1) })
		}
	})
}

// TestDriver_CertifiesAfterPartitionHeals: a region that is cut off continues, and is attested when it is back.
func TestDriver_CertifiesAfterPartitionHeals(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		f.net.SetPartitioned("a", true, true)
		f.regions["a"].appendAndSeal()
		testnet.Advance(time.Minute)
		if f.regions["a"].isCertified(1) {
			t.Fatal("a region that is cut off has a certificate")
		}

		f.net.SetPartitioned("a", false, false)
		for _, a := range f.regions["a"].voters {
			for _, b := range f.allVoters() {
				if b.region != a.region {
					f.net.Connect(a.node, b.node)
				}
			}
		}

		took := f.waitUntil(time.Minute, "a certificate after the cut", func() bool { return f.regions["a"].isCertified(1) })
		t.Logf("attested %v after the cut was healed", took)
	})
}

// TestDriver_BoundsInboxAndRecoversWhenBlocked: while Driver.run is blocked, the queue of events stays bounded.
// Afterward, the machine knows everything that was applied.
func TestDriver_BoundsInboxAndRecoversWhenBlocked(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		v := f.regions["b"].voters[0]
		v.stop()
		hold := make(chan struct{})
		cfg := v.config()
		cfg.Leading = func() bool { <-hold; return v.region.isLeader(v) } // blocks Driver.run
		d, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}

		v.driver = d
		testnet.Advance(time.Second)
		for range appliedMax + 10 {
			d.Applied(&fsm.Result{Attested: &attestation.Result{Kind: attestation.KindVote, Origin: "a"}})
		}

		for range receivedMax + 10 {
			d.Received([]byte{0})
		}

		for range 100 {
			d.Executed("a")
			d.Diverged(&follow.Refusal{Origin: "c", Code: follow.RefusedTime, Detail: "x", Agreeing: 2, Peers: 3})
			d.Agreed(-1)
		}

		d.inbox.mu.Lock()
		w := d.inbox.pendingEvents
		d.inbox.mu.Unlock()
		if len(w.raftResults) > appliedMax || !w.missedRaftResults || len(w.received) != receivedMax || w.dropped != 10 || len(w.mirrorEvents) != 2 {
			t.Errorf("%d applied, lost %v, %d heard, %d dropped, %d events of mirrors",
				len(w.raftResults), w.missedRaftResults, len(w.received), w.dropped, len(w.mirrorEvents))
		}

		close(hold)
		testnet.Advance(time.Second)
		if n := metricValue(t, v.registry, "bizra_attest_dropped_total", "received"); n != 10 {
			t.Errorf("%v dropped messages are counted", n)
		}
		if st := d.Status(); !st.Leading {
			t.Error("the machine that was made anew does not lead")
		}

		d.Restored()
		f.regions["a"].appendAndSeal()
		f.waitUntil(time.Minute, "a certificate", func() bool { return f.regions["a"].isCertified(1) })
	})
}

// TestDriver_ReportsStorageFailureOnce: a storage error stops attestation and is reported once. Close still returns.
func TestDriver_ReportsStorageFailureOnce(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		v := f.regions["a"].voters[0]
		v.stop()
		cfg := v.config()
		cfg.Attest.Views = &failingViews{Views: v}
		cfg.Metrics = prometheus.NewRegistry()
		d, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}

		for n := range int64(3) {
			cfg.Attest.Views.(*failingViews).failing = true
			d.Agreed(n)
			testnet.Advance(time.Second)
		}

		v.mu.Lock()
		failed := v.failure
		v.mu.Unlock()
		if !errors.Is(failed, errBroken) || strings.Count(failed.Error(), errBroken.Error()) != 1 {
			t.Errorf("told of %v", failed)
		}
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
}

var errBroken = errors.New("the disk is broken")

type failingViews struct {
	attest.Views
	failing bool
}

func (b *failingViews) Own(fn func(*fsm.View) error) error {
	if b.failing {
		return errBroken
	}
	return b.Views.Own(fn)
}

// TestDriver_DropsAndCountsExcessOutputs: input that does not fit is dropped and counted.
func TestDriver_DropsAndCountsExcessOutputs(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		v := f.regions["a"].voters[0]
		v.stop()
		cfg := v.config()
		registry := prometheus.NewRegistry()
		cfg.Metrics = registry
		release := make(chan struct{})
		cfg.Propose = func(ctx context.Context, _ []byte) error {
			select {
			case <-release:
			case <-ctx.Done():
			}
			return context.Cause(ctx)
		}

		cfg.Publish = func(attest.Topic, []byte) error { <-release; return nil }
		cfg.Leading = func() bool { return false }
		d, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}

		for range proposalsMax + 5 {
			d.startProposal(attest.Propose{})
		}

		testnet.Advance(time.Second)
		for range publishMax + 6 {
			if err := d.performOutput(attest.Publish{Data: []byte("message")}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}

		for queue, want := range map[string]float64{"propose": 5, "publish": 5} {
			if n := metricValue(t, registry, "bizra_attest_dropped_total", queue); n != want {
				t.Errorf("%v of queue %s were dropped, want %v", n, queue, want)
			}
		}

		close(release)
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
}

// lockedViews lets only one reader at a time hold the state. Holding it simulates the installation of a snapshot.
type lockedViews struct {
	attest.Views
	held chan struct{}
}

func (l lockedViews) Own(fn func(*fsm.View) error) error {
	l.held <- struct{}{}
	defer func() { <-l.held }()
	return l.Views.Own(fn)
}

func TestDriver_StatusDoesNotWaitForBlockedMachine(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		v := f.regions["a"].voters[0]
		v.stop()
		cfg, held := v.config(), make(chan struct{}, 1)
		cfg.Attest.Views, cfg.Metrics = lockedViews{v, held}, prometheus.NewRegistry()
		d, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}

		before := d.Status()
		held <- struct{}{}
		d.Agreed(0)
		testnet.Advance(time.Second)
		if len(d.machineLock) == 0 {
			t.Fatal("the machine does not wait for the state")
		}

		start := time.Now()
		if got := d.Status(); !reflect.DeepEqual(got, before) || time.Since(start) > statusWait {
			t.Errorf("after %v: %+v, want what was known before, %+v", time.Since(start), got, before)
		}

		<-held
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
}
