package amend_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// cluster has a real state machine and a driver for each region. A region's state serves as everybody's mirror of its
// ledger.
type cluster struct {
	t        *testing.T
	fed      *fsmtest.Federation // of the newest document
	regions  map[string]*leader
	noMirror map[[2]string]bool // the first region has no mirror of the second

	dropsUpTo int64 // the limit in approvals, if it is not 0
}

// leader is a region of one voter. It implements [amend.Raft].
type leader struct {
	*testregion.Region
	driver     *amend.Driver
	commands   int
	offline    bool  // nobody polls its driver
	adoptsUpTo int64 // if it is not 0, the commands that adopt later versions are lost
}

func (*leader) IsLeader() bool { return true }

func (l *leader) StepDocument(s *entry.DocumentStep, document []byte, proof ...merkle.Hash) error {
	if l.adoptsUpTo > 0 && s.Step == entry.StepAdopt && s.Version > l.adoptsUpTo {
		return errors.New("leadership lost")
	}
	l.commands++
	l.Apply(fsm.EncodeDocumentStep(l.Now, s, document, proof...))
	return nil
}

func (l *leader) Attest(_ context.Context, command []byte) (*attestation.Result, error) {
	l.commands++
	return l.Apply(command).Attested, nil
}

func newCluster(t *testing.T, regions int, changes ...func(*federation.Document)) *cluster {
	c := &cluster{
		t:        t,
		fed:      fsmtest.New(regions, 1, changes...),
		regions:  map[string]*leader{},
		noMirror: map[[2]string]bool{},
	}

	for _, name := range fsmtest.RegionNames(regions) {
		r := testregion.New(t, c.fed, name)
		read := func(region string, read func(*fsm.View) error) error {
			if c.noMirror[[2]string{name, region}] {
				return errors.New("no mirror")
			}
			return fsm.WithView(c.regions[region].Machine, read)
		}

		c.regions[name] = &leader{Region: r, driver: &amend.Driver{
			Ledgers:    amend.Ledgers{Region: name, Document: r.Machine.ActiveDocument, Read: read},
			FetchProof: c.fetchProof,
			CosignKey:  func() (pci.Signer, error) { return c.fed.Cosign[name], nil },
			Log:        slog.New(slog.DiscardHandler),
		}}
	}

	return c
}

// fetchProof asks a voter that has the whole ledger of an origin.
func (c *cluster) fetchProof(_ context.Context, origin string, a, b checkpoint.TreeHead) (tlog.TreeProof, bool) {
	proof, err := c.regions[origin].View().ProveConsistent(a, b)
	return proof, err == nil
}

// settle polls all drivers until none of them proposes anything.
func (c *cluster) settle() {
	c.t.Helper()
	for range 50 {
		idle := true
		for _, name := range c.fed.Document.RegionNames() {
			l := c.regions[name]
			if l.offline {
				continue
			}
			before := l.commands
			l.driver.Poll(c.t.Context(), l)
			idle = idle && l.commands == before
		}

		if idle {
			return
		}
	}

	c.t.Fatal("the drivers still propose commands after 50 polls")
}

// approve lets the operators of all regions that are online approve a new document.
func (c *cluster) approve(change func(*federation.Document)) (next *fsmtest.Federation) {
	c.t.Helper()
	next = c.fed.Next(change)
	for _, name := range c.fed.Document.RegionNames() {
		l, data := c.regions[name], next.Adopts()
		if l.offline {
			continue
		}
		data["region"] = name
		if c.dropsUpTo > 0 {
			data[entry.FieldDropsUpTo] = c.dropsUpTo
		}

		l.Now += 600_000 // a new sender repeats the nonces of the last one
		proof := c.fed.Operator(name, l.Now).Sign(action.FederationApprove, data, "")
		if rec := l.Apply(fsm.EncodeAdopt(l.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !rec.Accepted() {
			c.t.Fatalf("approval in region %s: %v %s", name, rec.Code, rec.Message())
		}
	}

	return next
}

// change makes the regions that are online adopt a new document and take over the locks.
func (c *cluster) change(change func(*federation.Document)) {
	c.t.Helper()
	c.adopt(c.approve(change))
}

// adopt checks that the regions that are online adopt an approved document and take over the locks.
func (c *cluster) adopt(next *fsmtest.Federation) {
	c.t.Helper()
	c.settle()
	was := c.fed.Document
	c.fed = next
	for _, name := range next.Document.RegionNames() {
		l := c.regions[name]
		if l.offline || !was.SameLedger(next.Document, name) {
			continue
		}
		if taken, err := l.View().Attestation().LocksTaken(); err != nil || !taken || l.Machine.ActiveDocument().Version != next.Document.Version {
			c.t.Fatalf("region %s has version %d, want %d. It has taken over the locks: %v, %v",
				name, l.Machine.ActiveDocument().Version, next.Document.Version, taken, err)
		}
	}
}

func TestDriversRemoveARegion(t *testing.T) {
	c := newCluster(t, 5)
	c.change(removeFifth)
	if by, other := c.regions["e"].driver.EndedBy(), c.regions["a"].driver.EndedBy(); by != 2 || other != 0 {
		t.Errorf("the removed region was ended by version %d and another one by %d, want 2 and 0", by, other)
	}
	if by := c.regions["e"].driver.ReplacedBy(); by != 0 {
		t.Errorf("the removed region counts as replaced by version %d", by)
	}
}

func TestADriverKnowsThatItsRegionWasReplaced(t *testing.T) {
	c := newCluster(t, 5)
	c.change(func(d *federation.Document) {
		d.BeginGeneration("e", fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public())
	})
	if by, other := c.regions["e"].driver.ReplacedBy(), c.regions["a"].driver.ReplacedBy(); by != 2 || other != 0 {
		t.Errorf("the region was replaced by version %d and another one by %d, want 2 and 0", by, other)
	}
}

// TestBootstrapAtALaterVersion: the operators amended the document before they started any region, so no ledger has the
// previous version.
func TestBootstrapAtALaterVersion(t *testing.T) {
	for _, tc := range []struct {
		name       string
		generation int64    // of region d
		silent     []string // regions that never start
		want       attestation.Refusal
	}{
		{"all regions start", 0, nil, ""},
		{"one region never starts", 0, []string{"d"}, ""},
		{"the amendment added a region", 2, nil, ""},
		{"the silent regions may have voted before", 0, []string{"c", "d"}, attestation.RefusedLocks},
	} {
		c := newCluster(t, 4, fsmtest.Later(2), func(d *federation.Document) {
			d.Regions[3].Generation = tc.generation
		})
		for _, name := range tc.silent {
			c.regions[name].offline, c.noMirror[[2]string{"a", name}] = true, true
		}
		c.settle()
		if refusal := c.vote("a", fsmtest.Fork(40, 40, ""), 19); refusal != tc.want {
			t.Errorf("%s: the first vote of region a has the refusal %q, want %q", tc.name, refusal, tc.want)
		}
	}
}

// restart lets each of the remaining regions adopt the document without the lost ones.
func (c *cluster) restart(lost ...string) {
	c.t.Helper()
	was := c.fed
	c.fed = was.Next(func(d *federation.Document) { *d = *was.Document.Without(lost...) })

	for _, name := range c.fed.Document.RegionNames() {
		l, data := c.regions[name], c.fed.Restarts()
		data["region"] = name
		proof := was.Keyholder(fsmtest.Key(name+"-recovery"), l.Now).Sign(action.FederationAdopt, data, "")
		if rec := l.Apply(fsm.EncodeAdopt(l.Now, proof.Canonical(), c.fed.Document.Canonical())).Receipts[0]; !rec.Accepted() {
			c.t.Fatalf("restart in region %s: %v %s", name, rec.Code, rec.Message())
		}
	}
	c.settle()
}

func withRecoveryKeys(d *federation.Document) {
	for i := range d.Regions {
		d.Regions[i].RecoveryKey = fsmtest.Key(d.Regions[i].Name + "-recovery").Public()
	}
}

// The regions c and d are lost after they have voted for a document, and before they have reported their locks.
func TestRestart_FinishesAnInterruptedHandover(t *testing.T) {
	c := newCluster(t, 4, withRecoveryKeys)
	ours := c.grow(30)
	c.mustVote("a", ours, 20)

	next := c.approve(fsmtest.Stricter)
	c.regions["c"].adoptsUpTo, c.regions["d"].adoptsUpTo = 1, 1
	c.settle()
	c.regions["c"].offline, c.regions["d"].offline = true, true
	c.fed = next
	if refusal := c.vote("a", ours, 25); refusal != attestation.RefusedLocks {
		t.Fatalf("before the restart, a vote has the refusal %q, want %q", refusal, attestation.RefusedLocks)
	}

	c.restart("c", "d")
	if refusal := c.vote("a", fsmtest.Fork(40, 5, "'"), 30); refusal != attestation.RefusedConsistency {
		t.Errorf("a vote for a fork has the refusal %q, want %q", refusal, attestation.RefusedConsistency)
	}
	c.mustVote("a", ours, 30)
	c.changeThreshold(0.97)
}

func removeFifth(d *federation.Document) { d.Regions = d.Regions[:4] }

// byzantineDecidesRemoval makes the Byzantine region d show the decision to remove e. Afterward, d and e are offline.
func byzantineDecidesRemoval(t *testing.T, c *cluster) *fsmtest.Federation {
	t.Helper()
	liar, leaver := c.regions["d"], c.regions["e"]
	next := c.approve(removeFifth)
	for range 2 { // it prepares and signs
		liar.driver.Poll(t.Context(), liar)
	}
	liar.offline, leaver.offline = true, true
	c.settle()
	c.showDecision(liar, next)
	return next
}

// TestByzantineRegionWithholdsItsReportWhileARegionLeaves: the Byzantine region d shows the decision, but never
// reports. The honest region e is slow, and nobody follows its ledger once it is removed. The three honest regions that
// stay must manage alone.
func TestByzantineRegionWithholdsItsReportWhileARegionLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		next := byzantineDecidesRemoval(t, c)
		c.settle()
		<-time.After(time.Hour) // in virtual time: the result must not depend on a timeout
		c.adopt(next)
		c.mustVote("a", fsmtest.Fork(40, 40, ""), 19)
		c.changeThreshold(0.96)
	})
}

// TestByzantineRegionShowsTheDecisionOnlyToTheLeaver: a region cannot adopt its own removal, so the others cannot learn
// of the decision from it. They need its signed commit.
func TestByzantineRegionShowsTheDecisionOnlyToTheLeaver(t *testing.T) {
	c := newCluster(t, 5)
	next := byzantineDecidesRemoval(t, c)
	for _, name := range []string{"a", "b", "c"} {
		c.noMirror[[2]string{name, "d"}] = true
	}
	leaver := c.regions["e"]
	leaver.offline = false
	leaver.driver.Poll(t.Context(), leaver)
	c.adopt(next)
}

// showDecision makes the Byzantine region d adopt version 2 with the commits of a, b and c, and one of its own that is
// not in its ledger.
func (c *cluster) showDecision(liar *leader, next *fsmtest.Federation) {
	adopt := &entry.DocumentStep{Step: entry.StepAdopt, Version: 2, Round: 1, Digest: next.Document.Digest()}
	text := c.fed.Document.VoteText(federation.Vote{Version: 2, Round: 1, Commit: true, Digest: adopt.Digest})
	for _, name := range []string{"a", "b", "c", "d"} {
		adopt.Endorsements = append(adopt.Endorsements, federation.Endorsement{
			Region:    name,
			Signature: fsmtest.Sign(c.fed.Cosign[name], text),
		})
	}
	liar.Apply(fsm.EncodeDocumentStep(liar.Now, adopt, next.Document.Canonical()))
}

// TestUnreadableStateIsNotAMissingDocument: the HTTP API answers 404 for [fsm.ErrNotFound], and a client would stop
// asking.
func TestUnreadableStateIsNotAMissingDocument(t *testing.T) {
	c := newCluster(t, 2)
	ledgers := c.regions["a"].driver.Ledgers
	if _, err := ledgers.DocumentText([32]byte{1}); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an unknown document: %v, want %v", err, fsm.ErrNotFound)
	}

	c.noMirror[[2]string{"a", "a"}] = true
	if _, err := ledgers.DocumentText([32]byte{1}); err == nil || errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("with a state that cannot be read: %v, want the error of the read", err)
	}
	if text, err := ledgers.DocumentText(c.fed.Document.Digest()); err != nil || len(text) == 0 {
		t.Errorf("a document that a mirror has: %d bytes, %v", len(text), err)
	}
}
