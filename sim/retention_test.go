package sim

import (
	"crypto/rand"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// withRetention configures four regions of one voter, with the default history_days and a retention period.
func withRetention(keep retention.Keep) func(*world.Config) {
	return func(c *world.Config) {
		c.Regions = 4
		c.Voters = 1
		c.ReadReplicas = 0
		c.OwnLedgers = true
		c.Prunes = true
		c.NoMemo = true
		c.Change = fsmtest.OpenRegistration
		c.Configure = func(_ *world.Node, cfg *node.Config) { cfg.Keep = keep }
	}
}

// All nodes run unchanged with --keep 90d. Only the clock of region a is moved.
func TestRetention_IgnoresClockOfOtherRegion(t *testing.T) {
	withTestbed(t, withRetention(90), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 300))
		w.makeByzantine("a")

		voter := w.Nodes("a")[0]
		agent := w.Fed.Agent("calendar", 0)
		var ahead time.Duration
		for _, days := range []int{92, 1} { // pruning needs two snapshots
			for range days {
				ahead += 24 * time.Hour
				voter.Machine.ClockSkew.Store(int64(ahead))
				agent.NowMillis = time.Now().Add(ahead).UnixMilli()

				// A denial for another constitution counts as a day, and raises no floor.
				proof := agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, "",
					func(d *pci.Draft) { d.PolicyHash = fmt.Sprintf("%064x", 1) })
				_, err := voter.Submit(t.Context(), proof.Canonical())
				check.NoError(t, err)
			}

			voter.Machine.ClockSkew.Store(0)
			<-time.After(time.Second)
			w.awaitAttested(t, 2*time.Minute, "a", w.mustSubmit(t, "a", 1))
			<-time.After(90 * time.Second)
		}

		// A restart must not make the entries look older.
		check.NoError(t, w.Nodes("b")[0].Stop())
		check.NoError(t, w.Nodes("b")[0].Start(t.Context()))
		<-time.After(90 * time.Second)

		for _, name := range []string{"b", "c", "d"} {
			check.NoError(t, w.Nodes(name)[0].Running().ReadMirror("a", func(v *fsm.View) error {
				first, err := v.Ledger().First()
				if first > 0 || v.Horizon() < 300 {
					t.Errorf("minutes after 300 entries were written, %s has deleted %d, and their horizon is %d; "+
						"want all of them kept, though they are before the horizon", name, first, v.Horizon())
				}
				return err
			}))
		}
	})
}

// countSetAside returns the number of stores of a region that a node has set aside.
func countSetAside(t *testing.T, n *world.Node, region string) int {
	t.Helper()
	status, err := n.Running().Status()
	check.NoError(t, err)
	for _, aside := range status.SetAside {
		if aside.Region == region {
			return aside.Stores
		}
	}
	return 0
}

func TestRetention_SetsAsideMirrorOfEndedLedger(t *testing.T) {
	check.E2E(t)

	changes := map[string]func(*testing.T, *testbed, *federation.Document){
		"removal": func(_ *testing.T, _ *testbed, d *federation.Document) { d.RemoveRegion("d") },
		"readmission": func(t *testing.T, w *testbed, d *federation.Document) {
			w.setReadmission(t, d, "d", w.ledgerPrefixOf(t, "d"))
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
				w.awaitAttested(t, time.Minute, "d", w.mustSubmit(t, "d", 3))
				w.sleepAndAudit(t, 10*time.Second)
				w.adoptDocument(t, func(d *federation.Document) { change(t, w, d) })
				w.sleepAndAudit(t, 90*time.Second)

				expect := func(when string, n *world.Node, want int) {
					t.Helper()
					if got := countSetAside(t, n, "d"); got != want {
						t.Fatalf("%s, %s has set %d mirrors of d aside, want %d", when, n.Name(), got, want)
					}
				}

				purging := w.Nodes("a")[0]
				expect("after the change", purging, 1)
				_, err := purging.Running().Purge(t.Context(), "d")
				check.NoError(t, err)
				expect("after a purge", purging, 0)

				// As if the node had been killed between saving the document and moving the mirror.
				waiting := w.Nodes("b")[0]
				check.NoError(t, waiting.Stop())
				stores, err := filepath.Glob(filepath.Join(waiting.Dir, datadir.DirSetAside, "d@*"))
				if err != nil || len(stores) != 1 {
					t.Fatalf("the directory has the stores %q (%v), want one", stores, err)
				}
				check.NoError(t, os.Rename(stores[0], filepath.Join(waiting.Dir, datadir.DirMirrors, "d.mirror")))
				check.NoError(t, waiting.Start(t.Context()))
				w.sleepAndAudit(t, 90*time.Second)

				for range world.KeptDays {
					w.advanceDay(t)
				}
				expect("on the last day of the period", waiting, 1)
				w.advanceDay(t)
				expect("after the period", waiting, 0)
			})
		})
	}
}

func TestRetention_ChargesSetAsideDataToOrigin(t *testing.T) {
	const smallBytes = 1 << 20
	smallDisk := func(c *world.Config) {
		withRetention(retention.All)(c)
		c.Configure = func(_ *world.Node, cfg *node.Config) {
			cfg.Raft.DiskFreeMin = -1
			cfg.Raft.FreeSpace = func(string) (region.DiskSpace, error) {
				return region.DiskSpace{Bytes: smallBytes, Files: math.MaxInt64}, nil
			}
		}
	}

	withTestbed(t, smallDisk, func(t *testing.T, w *testbed) {
		voter := w.Nodes("b")[0]
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))

		// The simulator's stores take no space, so this one gets a file that does not compress.
		old := filepath.Join(voter.Dir, datadir.DirSetAside, "a@old")
		check.NoError(t, os.MkdirAll(old, 0o700))
		check.NoError(t, os.WriteFile(filepath.Join(old, world.ReceivedFile), randomBytes(2*smallBytes), 0o600))

		paused := func() (regions []string) {
			w.sleepAndAudit(t, 90*time.Second)
			status, err := voter.Running().Status()
			check.NoError(t, err)
			for _, mirror := range status.Regions {
				if strings.Contains(mirror.Reason, "bizra ledger purge a") {
					regions = append(regions, mirror.Region)
				}
			}
			return regions
		}
		if got := paused(); !slices.Equal(got, []string{"a"}) {
			t.Fatalf("the mirrors of %q are paused and name the command, want only that of a", got)
		}

		check.NoError(t, os.Remove(filepath.Join(old, world.ReceivedFile))) // the simulator could not load it
		_, err := voter.Running().Purge(t.Context(), "a")
		check.NoError(t, err)
		if got := paused(); len(got) > 0 {
			t.Errorf("after a purge, the mirrors of %q are still paused", got)
		}
	})
}

func randomBytes(count int) []byte {
	content := make([]byte, count)
	rand.Read(content)
	return content
}

func TestRetention_IsNotShortenedBySmallerHistory(t *testing.T) {
	const historyDays = 7
	longer := func(c *world.Config) {
		pruningRegions(1)(c)
		c.Change = func(d *federation.Document) {
			fsmtest.OpenRegistration(d)
			d.Constitution.Limits.HistoryDays = historyDays
		}
		c.Configure = func(n *world.Node, cfg *node.Config) {
			cfg.Keep = historyDays
			if n.Index > 0 {
				cfg.Keep = retention.Default
			}
		}
	}

	withTestbed(t, longer, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 300))
		w.sleepAndAudit(t, 90*time.Second)
		w.adoptDocument(t, fsmtest.ShortHistory)

		expect := func(when string, wantPruned bool) {
			t.Helper()
			for _, n := range w.Nodes("a") {
				status, err := n.Running().Status()
				check.NoError(t, err)
				if pruned := status.Ledger.First > 0; pruned != wantPruned || status.Retention.KeepDays != historyDays {
					t.Errorf("%s, %s begins at entry %d and keeps %d days; want pruned: %t, and %d days",
						when, n.Name(), status.Ledger.First, status.Retention.KeepDays, wantPruned, historyDays)
				}
			}
		}

		for range historyDays {
			w.advanceDay(t)
		}
		expect("on the last day of the earlier period", false)
		w.advanceDay(t)
		expect("a day later", true)
	})
}
