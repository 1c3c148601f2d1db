package sim

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

var changeRegions = flag.Int("regions", 8, "how many regions TestFederationChanges begins with")

// lossMargin is how many further entries operators give up in advance, because a readmitted origin keeps adding some.
const lossMargin = 1000

// adoptDocument makes operators of just enough regions approve the next federation document, and waits until all
// running regions use it.
func (w *testbed) adoptDocument(t *testing.T, change func(*federation.Document)) {
	t.Helper()
	next := w.Fed.Next(change).Document
	if err := w.Fed.Document.CheckSuccessor(next); err != nil {
		t.Fatal(err)
	}

	digest := next.Digest()
	w.waitFor(t, time.Minute, "the running regions to have leaders and the same document", func() bool {
		return !slices.ContainsFunc(w.Regions(), func(region string) bool {
			up := w.Nodes(region)[0].Running()
			return up != nil && (w.Leader(region) == nil || up.Document().Version != w.Fed.Document.Version)
		})
	})

	approved := 0
	for _, region := range w.Regions() {
		leader := w.Leader(region)
		own, _ := w.Fed.Document.Region(region)
		if leader == nil || approved == federation.DecisionQuorum(len(w.Regions())) || !own.IsOperator(w.Fed.Operators[region].Public()) { // the region is being replaced
			continue
		}

		// A readmitted origin still runs in these tests, and adds entries after the approvals.
		var dropsUpTo int64
		if next.Readmitted() != nil {
			dropsUpTo = harness.ShownLoss(leader, next) + lossMargin
		}
		if err := w.ApproveLoss(t.Context(), leader, w.Fed.Document, next, dropsUpTo); err != nil {
			t.Fatalf("approval in region %s: %v", region, err)
		}

		// Each region that gives up attested entries needs its own operators' approval, and the origin may have no
		// vote.
		if origin := next.Readmitted(); origin == nil || origin.Name != region {
			approved++
		}
	}

	was := w.Fed.Document
	w.ActivateDocument(next)
	for _, agent := range w.Agents {
		agent.Follow(next)
	}

	for _, name := range w.Regions() {
		old, _ := was.Region(name)
		r, ok := next.Region(name)
		if ledgerEnds := !ok || r.Voters[0].NodeKey != old.Voters[0].NodeKey; ledgerEnds {
			w.DropRegion(name)
		}
	}

	w.waitFor(t, 5*time.Minute, fmt.Sprintf("version %d to be active", next.Version), func() bool {
		return !slices.ContainsFunc(w.All(), func(n *world.Node) bool {
			return n.Running() != nil && n.Running().Document().Digest() != digest
		})
	})

	for _, r := range was.Regions {
		if !slices.Contains(w.Regions(), r.Name) {
			for _, n := range w.Nodes(r.Name) {
				if err := n.Stop(); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// setNewKeys gives a region in the next document new keys, and writes them into its node's data directory.
func (w *testbed) setNewKeys(t *testing.T, d *federation.Document, name string) {
	t.Helper()
	check.NoError(t, w.RenewKeys(d, name, w.Nodes(name)[:1]))
}

// setReadmission gives a region in the next document new keys. With them, it continues its ledger as the next
// generation.
func (w *testbed) setReadmission(t *testing.T, d *federation.Document, name string, keeps federation.LedgerPrefix) {
	t.Helper()
	w.setNewKeys(t, d, name)
	r, _ := d.Region(name)
	r.Generation = d.Version
	r.Keeps = keeps
	r.FormerLogKeys = nil
}

// ledgerPrefixOf returns the position of a region's ledger.
func (w *testbed) ledgerPrefixOf(t *testing.T, name string) (k federation.LedgerPrefix) {
	t.Helper()
	w.waitFor(t, time.Minute, name+" to be ready", func() bool { return w.Nodes(name)[0].Running().NotReady() == "" }) // after a crash, it replays its log
	if err := w.Nodes(name)[0].Running().Read(func(v *fsm.View) error {
		var err1, err2 error
		k.Entries, err1 = v.Ledger().Size()
		k.Root, err2 = v.Ledger().Root(k.Entries)
		return errors.Join(err1, err2)
	}); err != nil {
		t.Fatal(err)
	}

	return k
}

// startNewRegion starts a region that is in the active document and has no ledger yet.
func (w *testbed) startNewRegion(t *testing.T, name string) {
	t.Helper()
	if old := w.Nodes(name); len(old) > 0 {
		if err := os.RemoveAll(old[0].Dir); err != nil {
			t.Fatal(err)
		}
	}

	w.Auditor.Forget(name)
	w.AddRegion(name)
	if err := w.AddVoters(name, w.Fed.Nodes[name][:1]); err != nil {
		t.Fatal(err)
	}
	if err := w.Nodes(name)[0].Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.waitFor(t, time.Minute, name+" to be ready", func() bool { return w.Nodes(name)[0].Running().NotReady() == "" })
}

// TestFederationChange_SurvivesCrashesAndPartitions: the regions change their document ten times while some of them
// crash or are cut off. Regions join, leave, are replaced, get new keys and are readmitted. No certificates contradict
// each other, every node catches up, and every region is attested in the end.
func TestFederationChange_SurvivesCrashesAndPartitions(t *testing.T) {
	check.E2E(t)

	regions := *changeRegions
	withTestbed(t, func(c *world.Config) {
		c.Regions = regions
		c.Voters = 1
		c.ReadReplicas = 0
		c.OwnLedgers = true
	}, func(t *testing.T, w *testbed) {
		r := rand.New(rand.NewPCG(21, 1))
		place := func(d *federation.Document, region federation.Region) {
			d.Regions = slices.DeleteFunc(d.Regions, func(r federation.Region) bool { return r.Name == region.Name })
			d.Regions = append(d.Regions, region)
			slices.SortFunc(d.Regions, func(a, b federation.Region) int { return strings.Compare(a.Name, b.Name) })
		}

		for turn := range 10 {
			victims := slices.DeleteFunc(w.Regions(), func(name string) bool { return name == w.Regions()[0] })
			r.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
			crashed := victims[:2]
			cut := victims[2:4]
			lost := victims[0]
			keeps := w.ledgerPrefixOf(t, lost)
			w.waitFor(t, time.Minute, "every region to take over what others are bound to", func() bool { // otherwise it needs reports from regions that crash next
				return !slices.ContainsFunc(w.Regions(), func(name string) bool { return !w.hasFinishedHandover(name) })
			})
			for _, name := range crashed {
				if err := w.Nodes(name)[0].Crash(); err != nil {
					t.Fatal(err)
				}
			}

			w.setIsolated(true, cut...)
			heals := time.AfterFunc(20*time.Second, func() { w.setIsolated(false, cut...) })
			joins := ""
			switch turn % 6 {
			case 0:
				w.adoptDocument(t, func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin += 0.001 })
			case 1:
				joins = fmt.Sprintf("new%d", turn)
				region := w.NewRegion(joins)
				w.adoptDocument(t, func(d *federation.Document) { place(d, region) })
			case 2:
				w.adoptDocument(t, func(d *federation.Document) {
					d.RemoveRegion(lost)
				})
			case 3:
				joins = lost
				region := w.NewRegion(joins)
				w.adoptDocument(t, func(d *federation.Document) { place(d, region) })
			case 4:
				w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, w.Regions()[0]) })
			case 5:
				w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, lost, keeps) })
			}

			for _, name := range crashed {
				if slices.Contains(w.Regions(), name) {
					if err := w.Nodes(name)[0].Start(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
			}

			if joins != "" {
				w.startNewRegion(t, joins)
			}

			w.awaitAttested(t, 2*time.Minute, w.Regions()[0], w.mustSubmit(t, w.Regions()[0], 1))
			if heals.Stop() {
				w.setIsolated(false, cut...)
			}
		}

		for _, name := range w.Regions() {
			w.awaitAttested(t, 2*time.Minute, name, w.mustSubmit(t, name, 1))
		}
	})
}

// addRegions adds regions one by one, as the guide does.
func (w *testbed) addRegions(t *testing.T, names ...string) {
	for _, name := range names {
		region := w.NewRegion(name)
		w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
		w.startNewRegion(t, name)
		w.sleepAndAudit(t, 20*time.Second)
	}
}

// admitRegion adds a region to the document without starting it, and returns the decision.
func (w *testbed) admitRegion(t *testing.T, name string) (decision *federation.Decision) {
	region := w.NewRegion(name)
	region.Voters = region.Voters[:1] // [testbed.startNewRegion] starts only one
	w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) (err error) {
		decision, err = v.Documents().DecisionOf(w.Fed.Document.Version)
		return err
	}))
	return decision
}

func (w *testbed) rotateKeys(t *testing.T, region string) {
	t.Helper()
	w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, region) })
}

func (w *testbed) dropRegion(t *testing.T, region string) {
	w.stopRegions(t, region)
	w.DropRegion(region)
}

func (w *testbed) signApproval(next *federation.Document, region string) (proof []byte) {
	w.WithOperator(region, func(operator *fsmtest.Sender) {
		operator.Follow(w.Fed.Document)
		data := map[string]any{"region": region, "version": next.Version, "digest": fmt.Sprintf("%x", next.Digest())}
		proof = operator.Sign(action.FederationApprove, data, "").Canonical()
	})
	return proof
}

func (w *testbed) approveIn(t *testing.T, next *federation.Document, regions ...string) {
	for _, name := range regions {
		_, err := w.Leader(name).Running().Adopt(t.Context(), w.signApproval(next, name), next.Canonical())
		check.NoError(t, err)
	}
}

func (w *testbed) awaitCommit(t *testing.T, region string) federation.Endorsement {
	var choice *documents.Choice
	w.waitFor(t, time.Minute, region+" to commit", func() bool {
		check.NoError(t, w.Nodes(region)[0].Read(func(v *fsm.View) (err error) {
			choice, err = v.Documents().Choice()
			return err
		}))
		return len(choice.Committed.Signature) > 0
	})
	return federation.Endorsement{Region: region, Signature: [64]byte(choice.Committed.Signature)}
}
