package invariant

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/linear"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestAuditor_DetectsViolationOfEachInvariant checks that the auditor finds a violation of each invariant in an
// otherwise healthy federation.
func TestAuditor_DetectsViolationOfEachInvariant(t *testing.T) {
	found := map[string]bool{}
	for _, c := range []struct {
		name, invariant, want string
		plant                 func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint)
	}{
		{
			"two certificates of one size", Contradiction, "contradict",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				other := *last.Checkpoint()
				other.State[0] ^= 1
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{
					Origin: "a",
					Size:   other.Size,
					Note:   testregion.Certify(t, w.Fed, &other),
				})
			},
		},
		{
			"a certificate of a smaller size that is no prefix", Contradiction, "does not match the ledger",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				other := *last.Checkpoint()
				other.Size--
				other.Root[0] ^= 1
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{
					Origin: "a",
					Size:   other.Size,
					Note:   testregion.Certify(t, w.Fed, &other),
				})
			},
		},
		{
			"a certificate of a smaller size that is no prefix, learned late", Contradiction,
			"does not match the ledger",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				if err := w.Auditor.Audit(); err != nil {
					t.Fatal(err)
				}

				other := *last.Checkpoint()
				other.Size--
				other.Root[0] ^= 1
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{
					Origin: "a",
					Size:   other.Size,
					Note:   testregion.Certify(t, w.Fed, &other),
				})
			},
		},
		{
			"an alarm about an honest region", Pruning, "about the honest region a",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.Auditor.Hooks(w.Leader("b")).Alarm(attest.Alarm{Kind: attest.AlarmForked, Region: "a"})
			},
		},
		{
			"a certificate of what no ledger has", Reexecution, "no running node holds them",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				other := *last.Checkpoint()
				other.Size++
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{
					Origin: "a",
					Size:   other.Size,
					Note:   testregion.Certify(t, w.Fed, &other),
				})
			},
		},
		{
			"an attested ledger that does not re-execute", Reexecution, "replay rejects",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.Auditor.StateVersions = []fsm.StateVersion{{Number: fsm.LatestStateVersion, Retired: []string{"session.open"}}} // not the region's rules
				w.Auditor.reexecution.replicas = map[string]*fsm.Machine{}
			},
		},
		{
			"a certificate on the way that re-execution refuses", Contradiction, "replay produces",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				w.awaitCertificate(t, w.submitSessions(t, 1))
				w.Auditor.contradiction.mu.Lock()
				c := w.Auditor.contradiction.certified["a"][last.Size]
				c.body = append([]byte(nil), c.body...)
				c.body[len(c.body)-3] ^= 1
				w.Auditor.contradiction.certified["a"][last.Size] = c
				w.Auditor.contradiction.mu.Unlock()
			},
		},
		{"a voter of another state", States, "at checkpoint", func(_ *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
			other := *last
			other.State[0] ^= 1
			w.Auditor.Hooks(w.Voters("a")[0]).Applied(&fsm.Result{Checkpoint: &other})
		}},
		{
			"an acknowledged proof that is lost", Survival, "is missing from the ledger",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.Auditor.survival.proofs["a"][0].digest[0] ^= 1
			},
		},
		{
			"an acknowledged proof that never came in", Survival, "its leader",
			func(_ *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				w.Auditor.Acknowledged("a", &fsm.Receipt{Index: last.Size + 5})
			},
		},
		{
			"something that is no certificate", Contradiction, "invalid certificate",
			func(_ *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{
					Origin: "a",
					Size:   last.Size,
					Note:   []byte("x"),
				})
			},
		},
		{
			"a bundle whose entry is another", Bundles, "failed verification",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				err := w.Leader("a").Read(func(v *fsm.View) error {
					other := *last.Checkpoint()
					other.Size = 1
					note := testregion.Certify(t, w.Fed, last.Checkpoint())
					return w.Auditor.bundles.check(v, note, &other)
				})
				if err != nil {
					t.Fatal(err)
				}
			},
		},
		{"two steps from one head", Sessions, "no order explains", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			step := func(head string) linear.Operation {
				return linear.Operation{
					Input:  linear.Input{},
					Output: linear.Output{Won: true, Head: head},
					Call:   1,
					Return: 2,
				}
			}
			w.Auditor.RecordOperation("a", "s", step("x"))
			w.Auditor.RecordOperation("a", "s", step("y"))
		}},
		{
			"a read of what was never written", Sessions, "no order explains",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				op := linear.Operation{Input: linear.Input{}, Call: 1, ClientId: 1}
				w.Auditor.RecordPending("a", "s", op, [32]byte{1}) // not in the ledger, so it had no effect
				w.Auditor.RecordOperation("a", "s", linear.Operation{
					Input:  linear.Input{Read: true},
					Output: linear.Output{Head: "x"},
					Call:   3,
					Return: 4,
				})
			},
		},
		{"memory that grows", Bounds, "the heap grew", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			grown := w.Auditor.bounds.measureWorld()
			grown.heapBytes = 2*w.Auditor.bounds.baseline.heapBytes + heapSlackBytes + 1
			w.Auditor.bounds.measure = func() resourceUsage { return grown }
			w.Auditor.bounds.liveHeap = func() int64 { return grown.heapBytes }
		}},
		{
			"goroutines that are left behind", Bounds, "goroutines grew",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				grown := w.Auditor.bounds.measureWorld()
				grown.goroutines = 2*1000 + goroutineSlack
				w.Auditor.bounds.measure = func() resourceUsage { return grown }
			},
		},
		{"a queue without end", Bounds, "unread bytes", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			grown := w.Auditor.bounds.measureWorld()
			grown.queueBytes = w.Net.QueueBytesMax() + 1
			w.Auditor.bounds.measure = func() resourceUsage { return grown }
		}},
		{
			"an epoch that hides inequality", Gini, "of 0 millionths, but the holdings yield 250000",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) { w.reportSettlement(48, 16) },
		},
		{"a denied recall", Recalls, "denies a valid recall by small", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			w.Auditor.recalls.check(newRecallEvent().deny())
		}},
		{"a confiscation", Property, "takes 20 units of license 0 from large", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			event := newRecallEvent()
			event.trade = nil
			w.Auditor.property.check(event)
		}},
		{"credits out of nowhere", Credits, "want 1000000000000", func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
			w.Auditor.conservation.read = func(v *fsm.View) (*marketRecords, error) {
				records, err := readMarketRecords(v)
				if err == nil {
					records.holders["forger"] = market.Holder{Balance: 1}
				}
				return records, err
			}
		}},
		{
			"a valid proof that is denied", Valid, "the ihsan gate in a denied a valid proof",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.openSessionAs(t, Proof{}, func(d *pci.Draft) { d.IhsanScore = 0.5 })
			},
		},
		{
			"a tool call that FATE has not seen", Valid, "has not passed FATE",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.openSessionAs(t, Proof{ToolCall: true})
			},
		},
		{
			"a head that is not the digest of its proof", Valid, "not the digest of its proof",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.openSessionAs(t, Proof{})
			},
		},
		{
			"a bad proof that is accepted", Bad, "a proof that the snr gate should have denied",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.openSessionAs(t, Proof{Gate: "snr"})
			},
		},
		{
			"a bad proof that another gate denies", Bad,
			"the ihsan gate in a denied a proof that only the snr gate",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.openSessionAs(t, Proof{Gate: "snr"}, func(d *pci.Draft) { d.IhsanScore = 0.5 })
			},
		},
		{
			"a region that is attested no more", Progress, "after the last fault",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				last := w.submitSessions(t, 1)
				w.Partition("a is cut off", func(from, to *world.Node) bool { return (from.Region == "a") != (to.Region == "a") })
				if err := w.Auditor.AwaitProgress(t.Context(), 10*time.Second, "everything to be attested", func() (bool, error) {
					return w.Auditor.Certified("a") > last+1000, nil
				}); err == nil {
					t.Fatal("no error")
				}
			},
		},
	} {
		found[c.invariant] = true
		t.Run(c.name, func(t *testing.T) {
			cfg := world.Config{Voters: 1, Prunes: c.invariant == Pruning}
			if slices.Contains([]string{Gini, Recalls, Property, Credits}, c.invariant) {
				cfg.Change = withMarkets
			}
			wantViolation(t, cfg, c.invariant, c.want, c.plant)
		})
	}

	for _, name := range Names() {
		if !found[name] {
			t.Errorf("no test violates %q", name)
		}
	}
}

// TestAuditor_DetectsOtherViolations covers the further ways in which some invariants can be violated.
func TestAuditor_DetectsOtherViolations(t *testing.T) {
	check.E2E(t)
	for _, c := range []struct {
		name, invariant, want string
		plant                 func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint)
	}{
		{
			"a certificate of another region", Contradiction, "covers a different checkpoint",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				note := testregion.Certify(t, w.Fed, last.Checkpoint())
				w.Auditor.Hooks(w.Leader("b")).Certificate(attest.NewCertificate{Origin: "c", Size: last.Size, Note: note})
			},
		},
		{
			"a fork in the tree of roots", Contradiction, "contradict each other: 1 entries with root",
			func(t *testing.T, w *fixture, last *entry.UnsignedCheckpoint) {
				other := *last.Checkpoint()
				other.Size = 1
				w.Auditor.contradiction.mu.Lock()
				defer w.Auditor.contradiction.mu.Unlock()
				w.Auditor.contradiction.certified.put("a", other.Size, Certificate{body: other.Body(), root: other.Root})
			},
		},
		{
			"an acknowledged proof at another index", Survival, "found the entry at index",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) { w.Auditor.survival.proofs["a"][0].index++ },
		},
		{
			"an acknowledged proof whose entry changes", Survival, "found a different entry",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				check.NoError(t, w.Auditor.Audit())
				w.Auditor.survival.entries[w.Auditor.survival.proofs["a"][0].digest][0] ^= 1
			},
		},
		{
			"a tool call without an analysis", Valid, "the leader did not analyze",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				decided := w.openSession(t)
				decided.Receipt.Fate = &fate.Decision{Passed: true}
				decided.Receipt.Fate.Scores.Fidelity.Value = fate.NotMeasured
				w.Auditor.Decided("a", Proof{ToolCall: true}, &decided, "")
			},
		},
		{
			"a healthy store that cannot be pruned", Pruning, "cannot prune its healthy store: stuck",
			func(_ *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				w.Auditor.Pruned(w.Leader("a"), wire.RetentionStatus{WaitsFor: wire.WaitsForStore, Reason: "stuck"})
			},
		},
		{
			"an honest node that stops", Pruning, "has stopped",
			func(t *testing.T, w *fixture, _ *entry.UnsignedCheckpoint) {
				// A voter stops if its disk lacks an entry that it has acknowledged.
				follower := slices.DeleteFunc(slices.Clone(w.Voters("a")), func(n *world.Node) bool { return n == w.Leader("a") })[0]
				check.NoError(t, follower.Stop())
				stale := check.Must(follower.BackUp())
				check.NoError(t, follower.Start(t.Context()))
				last := w.submitSessions(t, 1)
				w.awaitCertificate(t, last)
				check.NoError(t, w.Within(t.Context(), time.Minute, "the follower to catch up", func() (bool, error) {
					return follower.Running().RaftStatus().Entries > last, nil
				}))
				w.awaitCertificate(t, w.submitSessions(t, 1))

				check.NoError(t, follower.Stop(), follower.Restore(stale), follower.Start(t.Context()))
				check.NoError(t, w.Within(t.Context(), time.Minute, "the follower to stop", func() (bool, error) {
					return follower.Running().Failure() != nil, nil
				}))
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			wantViolation(t, world.Config{Voters: 3, Prunes: true}, c.invariant, c.want, c.plant)
		})
	}
}

// wantViolation plants a fault in a healthy federation, and checks the first violation that the auditor reports.
func wantViolation(t *testing.T, cfg world.Config, invariant, want string, plant func(*testing.T, *fixture, *entry.UnsignedCheckpoint)) {
	t.Helper()
	cfg.Dir = t.TempDir()
	cfg.Seed = 7
	synctest.Test(t, func(t *testing.T) {
		w := startFixture(t, cfg)

		w.awaitCertificate(t, w.submitSessions(t, 2))
		last := w.lastCheckpoint(t)
		if err := w.Auditor.Broken(); err != nil {
			t.Fatalf("an invariant was violated before the test planted anything: %v", err)
		}

		w.Auditor.bounds.baseline = &resourceUsage{
			heapBytes:  w.Auditor.bounds.measureWorld().heapBytes,
			goroutines: 1000,
		}
		plant(t, w, last)
		err := w.Auditor.Audit()
		var v *Violation
		if !errors.As(err, &v) || v.Invariant != invariant || !strings.Contains(err.Error(), want) {
			t.Fatalf("the auditor reports: %v", err)
		}
		if v.Seed != 7 || v.At == 0 || len(v.Last) == 0 || !strings.Contains(err.Error(), "received a certificate of a") {
			t.Fatalf("the report lacks the seed, the time or the last events: %v", err)
		}
	})
}

func TestAuditor_KeepsMostRecentEvents(t *testing.T) {
	a := &Auditor{began: time.Now()}
	for i := range recentMax + 3 {
		a.Note("%d", i)
		if n := len(a.recent); n != min(i+1, recentMax) || a.recent[n-1].What != fmt.Sprint(i) {
			t.Fatalf("after %d: %v", i+1, a.recent)
		}
	}
	if a.recent[0].What != "3" {
		t.Fatalf("the oldest is %v", a.recent[0])
	}
}
