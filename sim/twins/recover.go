package twins

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/mirrorfetch"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the step in which an honest region loses its disks and is recovered, while the liars serve false
// mirrors.

// recoverRegion destroys an honest region, and runs package recovery on a backup that has only the first entry.
//
// A recovered region cannot vote, so it is one more fault until its readmission. If the federation does not tolerate
// that, the operators find the old disks again after the recovery has been checked.
func (r *runner) recoverRegion(step scheduleStep) error {
	origin := step.name
	if !slices.Contains(r.honestRegions(), origin) {
		return nil
	}
	if err := r.heal(scheduleStep{}); err != nil {
		return err
	}
	if certified := r.certifyEntry(origin); !certified {
		return nil // the check of liveness reports that
	}

	lost, err := r.loseRegion(origin)
	if err != nil {
		return err
	}

	next, err := r.runRecovery(lost, r.copyOf(step))
	if err != nil {
		r.checks.reportViolation(InvariantRecovery, "the recovery of %s failed: %v", origin, err)
		return errors.Join(r.restoreRegion(lost), errScheduleEnds)
	}

	toleratesFault := federation.FaultsTolerated(len(r.world.Regions())) > len(r.setup.liars)

	// Further nodes would have to join again, and a parent anchors a new generation only under a new name.
	if !toleratesFault || len(lost.nodes) > 1 || r.parent != nil {
		return r.restoreRegion(lost)
	}
	return r.readmitRecovered(lost.nodes[0], next)
}

// lostRegion is what a region had before it lost its disks.
type lostRegion struct {
	name      string
	nodes     []*world.Node // the first one is recovered
	key       *pci.PrivateKey
	disks     []*world.Backup
	ledger    invariant.Prefix
	certified int64
	env       recovery.Env
}

// loseRegion stops a region, and gives its first node a new key and a ledger with only the first entry.
func (r *runner) loseRegion(name string) (*lostRegion, error) {
	lost := &lostRegion{name: name, nodes: r.world.Nodes(name), certified: r.world.Auditor.Certified(name)}
	survivor := lost.nodes[0]
	lost.key = survivor.Key

	var firstEntry, firstDocument []byte
	err := survivor.Read(func(v *fsm.View) (err error) {
		doc, err := v.Documents().At(0)
		if err != nil {
			return err
		}

		firstDocument = doc.Canonical()
		if firstEntry, err = v.EntryBytes(0); err != nil {
			return err
		}
		lost.ledger, err = wholeLedger(v)
		return err
	})
	if err != nil {
		return nil, err
	}

	r.checks.checkSafety()
	for _, n := range lost.nodes {
		r.checks.recordCrash(n)
	}
	if lost.disks, err = swapDisks(lost.nodes, nil); err != nil {
		return nil, err
	}

	active := r.world.Fed.Document
	if lost.env, err = survivor.Reinstall(active, r.world.Fed.Operators[name].Public()); err != nil {
		return nil, err
	}

	st, err := lost.env.OpenStore(filepath.Join(survivor.Dir, datadir.DirFollow), pebblestore.Options{})
	if err != nil {
		return nil, err
	}
	machine, err := fsm.Open(st, fsm.Config{Region: name, Own: active})
	if err != nil {
		return nil, err
	}

	err = errors.Join(machine.OfferDocument(firstDocument), machine.ApplyEntries([][]byte{firstEntry}))
	return lost, errors.Join(err, machine.Close(), st.Close())
}

// restoreRegion starts a region with the disks that it has lost.
func (r *runner) restoreRegion(lost *lostRegion) error {
	lost.nodes[0].SetKey(lost.key, false)
	if _, err := swapDisks(lost.nodes, lost.disks); err != nil {
		return err
	}

	err := world.StartStopped(lost.nodes)
	r.sleep(harness.MirrorSwitchTime)
	return err
}

// runRecovery recovers a region, checks the result, and returns the document that readmits it.
func (r *runner) runRecovery(lost *lostRegion, copied *world.Twin) (*federation.Document, error) {
	cfg := recovery.Config{DataDir: lost.nodes[0].Dir, Operator: r.world.Fed.Operators[lost.name], Env: lost.env}
	for _, liar := range r.copies[0].Voters {
		cfg.Join = append(cfg.Join, liar.Address())
	}

	r.recoveries++
	key := fsmtest.Key(fmt.Sprint("recovery-", r.recoveries))
	if err := key.Save(filepath.Join(cfg.DataDir, datadir.FileRecoveryKey)); err != nil {
		return nil, err
	}

	stop := r.serveFalseMirrors(lost.name, copied)
	defer stop()

	// At first only the liars approve, so that no honest region is quicker than they are. This attempt may fail.
	for _, liar := range r.setup.liars {
		r.approveRecovery(liar, lost.name, key)
	}
	if early, err := recovery.Open(r.ctx, cfg); err == nil {
		if err := errors.Join(r.checkRecovered(lost, &early.Report), early.Close()); err != nil {
			return nil, err
		}
	}

	holder := slices.DeleteFunc(r.honestRegions(), func(name string) bool { return name == lost.name })[0]
	if !r.approveRecovery(holder, lost.name, key) {
		return nil, fmt.Errorf("region %s cannot approve", holder)
	}

	cfg.Wait = progressTimeout
	recovering, err := recovery.Open(r.ctx, cfg)
	if err != nil {
		return nil, err
	}

	report := &recovering.Report
	err = r.checkRecovered(lost, report)
	if report.Entries < lost.certified {
		err = errors.Join(err, fmt.Errorf("it has %d of %d certified entries: %+v", report.Entries, lost.certified,
			report.Mirrors))
	}
	if err == nil {
		err = recovering.Commit(r.ctx)
	}
	if err := errors.Join(err, recovering.Close()); err != nil {
		return nil, err
	}

	r.markReached("a recovery restored the attested entries")
	return report.Readmission, nil
}

// checkRecovered checks that a recovery would continue with a prefix of the lost ledger.
func (r *runner) checkRecovered(lost *lostRegion, report *recovery.Report) error {
	recovered := invariant.Prefix{Size: report.Entries}
	if !pci.DecodeHex(recovered.Root[:], report.Root) || report.Mirrors.Forked {
		return fmt.Errorf("it reports %+v", report)
	}
	r.checks.requireOneLedger(InvariantRecovery, recovered, lost.ledger, "the recovery of "+lost.name)

	if report.First > 0 {
		r.markReached("a recovery imported a snapshot")
	}
	return nil
}

// readmitRecovered starts a recovered node, and lets the operators readmit and reopen its region.
func (r *runner) readmitRecovered(voter *world.Node, next *federation.Document) error {
	r.world.Auditor.Forget(voter.Region) // its uncertified entries are lost
	if err := voter.StartRecovered(r.ctx); err != nil {
		return err
	}

	isRequested := func() bool {
		return slices.ContainsFunc(r.requestedDocuments(), func(requested *federation.Document) bool {
			return requested.Digest() == next.Digest()
		})
	}
	if !r.pollUntil(progressTimeout, isRequested) {
		r.checks.reportViolation(InvariantLiveness, "no honest voter shows the readmission request of %s", voter.Region)
		return errScheduleEnds
	}
	if err := r.adoptDocument(next); err != nil {
		return err
	}

	var generation string
	err := voter.Read(func(v *fsm.View) error {
		generations, err := v.Documents().Generations()
		generation = generations.ID()
		return err
	})

	// The check of liveness sees a region that stays closed.
	data := map[string]any{"region": voter.Region, "generation": generation}
	if r.submitAsOperator(voter, operation{action.RegionReopen, data}) {
		r.markReached("a recovered region was readmitted")
	}
	return err
}

func wholeLedger(v *fsm.View) (whole invariant.Prefix, err error) {
	if whole.Size, err = v.Ledger().Size(); err != nil {
		return whole, err
	}
	whole.Root, err = v.Ledger().Root(whole.Size)
	return whole, err
}

// approveRecovery lets an operator of a region approve that a key reads the mirror of an origin.
func (r *runner) approveRecovery(region, origin string, key *pci.PrivateKey) (approved bool) {
	leader := r.world.Leader(region)
	if leader == nil {
		return false
	}

	item := grant.Item{Role: grant.Recovery, Key: key.Public(), Owner: origin, ValidMillis: grant.RecoveryMillis}
	data := grant.Batch{Add: []grant.Item{item}}.Data(leader.Running().Document(), region)
	return r.submitAsOperator(leader, operation{action.AccessGrant, data})
}

// serveFalseMirrors makes the liars' voters respond from changing ledgers, until stop is called: the true mirror, the
// mirror of a copy, and the copy's own ledger. So they offer true certificates, and then send other entries.
func (r *runner) serveFalseMirrors(origin string, copied *world.Twin) (stop func()) {
	var servers []*p2p.Server
	for _, voter := range r.copies[0].Voters {
		up := voter.Running()
		twins := copied.In(voter.Region)
		if up == nil || len(twins) == 0 || twins[0].Running() == nil {
			continue
		}

		twin := twins[0].Running()
		var reads atomic.Int64
		read := func(region string, read func(*fsm.View) error) error {
			if region != origin {
				return up.Read(read)
			}
			switch reads.Add(1) % 3 {
			case 1:
				return up.ReadMirror(origin, read)
			case 2:
				r.markReached("a liar served a false mirror")
				return twin.Read(read)
			default:
				return twin.ReadMirror(origin, read)
			}
		}

		liar := &mirrorfetch.Server{
			Region:           voter.Region,
			Document:         up.Document,
			Read:             read,
			Snapshots:        func(string) *snapshot.Dir { return snapshot.NewDir(voter.Dir) },
			Certificate:      func(string) (int64, []byte) { return 0, nil },
			Vouch:            refuseVoucher,
			Voters:           func() []string { return nil },
			OnApprovalNeeded: func(string, federation.Key) {},
			Wall:             time.Now,
		}
		access := p2p.NewAccess(p2p.AccessConfig{Region: voter.Region, Logger: slog.New(slog.DiscardHandler)})
		servers = append(servers, liar.Serve(voter.Host, access))
	}

	return func() {
		for _, server := range servers {
			_ = server.Close() // it never fails
		}
	}
}

func refuseVoucher(context.Context, int64, *checkpoint.Checkpoint) (certificate.Voucher, error) {
	return certificate.Voucher{}, errors.ErrUnsupported
}
