package amend_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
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
	fed      *fsmtest.Federation // of the latest document
	regions  map[string]*leader
	noMirror map[[2]string]bool // the first region has no mirror of the second

	dropsUpTo int64 // the limit in approvals, if it is not 0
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

// changeDocument makes the regions that are online adopt a new document and take over the locks.
func (c *cluster) changeDocument(change func(*federation.Document)) {
	c.t.Helper()
	c.mustAdopt(c.approve(change))
}

// mustAdopt checks that the regions that are online adopt an approved document and take over the locks.
func (c *cluster) mustAdopt(next *fsmtest.Federation) {
	c.t.Helper()
	c.settle()
	was := c.fed.Document
	c.fed = next
	for _, name := range next.Document.RegionNames() {
		l := c.regions[name]
		if l.offline || !was.SameLedger(next.Document, name) {
			continue
		}
		if taken, err := l.View().Attestation().HandoverDone(); err != nil || !taken || l.Machine.ActiveDocument().Version != next.Document.Version {
			c.t.Fatalf("region %s has version %d, want %d. It has taken over the locks: %v, %v",
				name, l.Machine.ActiveDocument().Version, next.Document.Version, taken, err)
		}
	}
}

// restart lets each of the remaining regions adopt the document without the lost ones.
func (c *cluster) restart(lost ...string) {
	c.t.Helper()
	was := c.fed
	c.fed = was.Without(lost...)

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

// forgeAdoption makes the Byzantine region d adopt version 2 with the commits of a, b and c, and one of its own that is
// not in its ledger.
func (c *cluster) forgeAdoption(liar *leader, next *fsmtest.Federation) {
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

// importMirrors gives region a imported mirrors of all other regions. They are unverified until verify is called.
func (c *cluster) importMirrors() (verify func()) {
	ledgers := map[string]*fsm.Machine{"a": c.regions["a"].Machine}
	others := c.fed.Document.RegionNames()[1:]
	for _, name := range others {
		origin := c.regions[name]
		unsigned := origin.Seal()
		origin.Apply(fsm.EncodeCertify(unsigned.Number, testregion.Certify(c.t, c.fed, unsigned.Checkpoint())))
		ledgers[name] = testregion.NewImportedMirror(c.t, name, origin.Machine)
	}

	c.regions["a"].offline = false
	c.regions["a"].driver.Ledgers.Read = func(region string, read func(*fsm.View) error) error {
		return fsm.WithView(ledgers[region], read)
	}

	return func() {
		for _, name := range others {
			if err := ledgers[name].RecordVerification(fsm.Verification{Version: c.fed.Document.Version}); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// vote proposes a vote of a region for a checkpoint of region b, with the best proofs that the ledger can give.
func (c *cluster) vote(region string, of ledger.View, size int64) attestation.Refusal {
	c.t.Helper()
	doc := c.fed.Document
	root, err1 := of.Root(size)
	note, err2 := checkpoint.Sign(&checkpoint.Checkpoint{
		OriginLine: doc.OriginLine("b"), Size: size, Root: root, TimeMillis: testregion.GenesisMillis,
		Document: doc.Version, DocumentDigest: doc.Digest(),
	}, c.fed.LogKeys["b"])
	if err1 != nil || err2 != nil {
		c.t.Fatal(err1, err2)
	}

	l := c.regions[region]
	lock, err := l.View().Attestation().Lock("b")
	if err != nil {
		c.t.Fatal(err)
	}

	proof, _ := of.ConsistencyProof(lock.Head.Size, size) // if there is none, the vote is refused
	return l.Apply(fsm.EncodeVote("b", doc.Version, note, proof)).Attested.Refusal
}

// growOrigin adds entries to the ledger of region b until it has at least size, and returns it.
func (c *cluster) growOrigin(size int64) ledger.View {
	c.t.Helper()
	b := c.regions["b"]
	b.Now += 600_000 // a new sender repeats the nonces of the last one
	operator := c.fed.Operator("b", b.Now)
	operator.Follow(b.Machine.ActiveDocument())
	for b.Machine.Size() < size {
		b.Accept(operator.Register("b", c.fed.Agent(fmt.Sprint("agent-", b.Machine.Size()), b.Now)))
	}
	return b.View().Ledger()
}

func (c *cluster) mustVote(region string, of ledger.View, size int64) {
	c.t.Helper()
	if refusal := c.vote(region, of, size); refusal != "" {
		c.t.Fatalf("region %s votes for %d entries of region b: refused (%s)", region, size, refusal)
	}
}

func (c *cluster) changeThreshold(least float64) {
	c.t.Helper()
	c.changeDocument(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = least })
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

func removeFifthRegion(d *federation.Document) { d.Regions = d.Regions[:4] }

func withRecoveryKeys(d *federation.Document) {
	for i := range d.Regions {
		d.Regions[i].RecoveryKey = fsmtest.Key(d.Regions[i].Name + "-recovery").Public()
	}
}

// forgeRemovalDecision makes the Byzantine region d show the decision to remove e. Afterward, d and e are offline.
func forgeRemovalDecision(t *testing.T, c *cluster) *fsmtest.Federation {
	t.Helper()
	liar, leaver := c.regions["d"], c.regions["e"]
	next := c.approve(removeFifthRegion)
	for range 2 { // it prepares and signs
		liar.driver.Poll(t.Context(), liar)
	}
	liar.offline, leaver.offline = true, true
	c.settle()
	c.forgeAdoption(liar, next)
	return next
}
