package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/consensus/mirrorfetch"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the steps in which a ledger is read from the mirrors of other regions: by its own recovery, to which
// the liars serve false mirrors, and by liars who have no right to it.

// recoverLedger fetches an honest region's ledger as its recovery would, from a backup with only the first entry. The
// region itself keeps running, so the result can be compared with it.
func (r *twinsRun) recoverLedger(step twinStep) error {
	origin := step.name
	others := slices.DeleteFunc(r.honest(), func(name string) bool { return name == origin })
	if !slices.Contains(r.honest(), origin) || r.world.Leader(origin) == nil {
		return nil
	}

	key, credential, err := r.newRecovery(origin, r.world.Fed.Operators[origin])
	if err != nil {
		return err
	}
	r.overheard = append(r.overheard, credential)

	// At first only the liars approve, so that no honest region is quicker than they are.
	owed := r.certifyNewEntry(origin, others[0])
	for _, liar := range r.setup.liars {
		r.approveRecovery(liar, origin, key)
	}
	early := r.checkRecovery(key, credential, r.copyOf(step), 0)
	for _, region := range early.Regions {
		offeredMore := region.Attested > early.Entries
		if r.lies(region.Name) && offeredMore && region.State == mirrorfetch.Failed {
			r.reach("a recovery rejected a forged mirror")
		}
	}

	// Only a fresh certificate and an honest approval oblige the fetch to succeed.
	if !r.approveRecovery(others[0], origin, key) {
		owed = 0
	}

	switch result := r.checkRecovery(key, credential, r.copyOf(step), twinPatience); {
	case result.Entries < owed:
		r.checks.violated(InvariantRecovery, "the recovery of %s ended with %+v, but %d entries were attested",
			origin, result, owed)
	case owed > 0:
		r.reach("a recovery restored the attested entries")
	}
	return nil
}

// checkRecovery fetches a ledger while the liars serve false mirrors, and checks that it gets only true entries.
func (r *twinsRun) checkRecovery(
	key *pci.PrivateKey, credential mirrorfetch.Credential, copied *world.Twin, wait time.Duration,
) mirrorfetch.Result {
	origin := credential.Origin
	stop := r.serveFalseMirrors(origin, copied)
	defer stop()

	result, fetched, err := r.fetchLedger(key, credential, wait)
	if err != nil || result.Forked {
		r.checks.violated(InvariantRecovery, "the recovery of %s ended with %+v: %v", origin, result, err)
		return result
	}
	if result.GapTo > 0 {
		r.reach("a recovery imported a snapshot")
	}

	// The tree of roots also compares a result whose hashes the voters have pruned.
	for _, voter := range r.world.Voters(origin) {
		var own invariant.Prefix
		err := voter.Read(func(v *fsm.View) (err error) {
			own, err = wholeLedger(v)
			return err
		})
		if err == nil {
			r.world.Auditor.RecordRoots(r.world.Voters(origin))
			r.checks.requireOneLedger(InvariantRecovery, fetched, own, "the recovery of "+origin)
		}
	}
	return result
}

func wholeLedger(v *fsm.View) (whole invariant.Prefix, err error) {
	if whole.Size, err = v.Ledger().Size(); err != nil {
		return whole, err
	}
	whole.Root, err = v.Ledger().Root(whole.Size)
	return whole, err
}

// pry lets the liars ask for mirrors: for an honest region's with their own operator's signature and with every
// request that they have overheard, and for that of their own region without an approval.
func (r *twinsRun) pry(step twinStep) error {
	liar := r.setup.liars[0]
	if !slices.Contains(r.honest(), step.name) {
		return nil
	}

	key, forged, err := r.newRecovery(step.name, r.world.Fed.Operators[liar])
	if err != nil {
		return err
	}
	own, err := mirrorfetch.Sign(r.world.Fed.Document, liar, key.Public(), r.world.Fed.Operators[liar])
	if err != nil {
		return err
	}

	// Even a careless approval must not help a peer for which no operator of the origin has signed.
	for _, region := range r.honest() {
		if region != step.name {
			r.approveRecovery(region, step.name, key)
		}
	}

	h, err := r.world.Net.NewHost(p2p.HostKey(key))
	if err != nil {
		return err
	}

	for _, credential := range slices.Concat([]mirrorfetch.Credential{forged, own}, r.overheard) {
		for _, n := range r.honestNodes() {
			if n.Votes && n.Running() != nil {
				r.demandEntries(h, n, credential)
			}
		}
	}
	return h.Close()
}

// demandEntries asks a voter for the first entry of a mirror. Unlike [mirrorfetch.Fetch], it does not wait for an offer
// that allows it.
func (r *twinsRun) demandEntries(from host.Host, voter *world.Node, credential mirrorfetch.Credential) {
	ctx, cancel := context.WithTimeout(r.ctx, twinSubmitTimeout)
	defer cancel()

	// The messages of package mirrorfetch are maps with numbers as keys.
	request := map[int]any{1: credential, 5: fsm.Want{Size: 1}}
	err := p2p.Call(ctx, from, voter.CurrentID(), p2p.ProtocolRecover, request, &map[int]any{})

	// A voter says that it lacks the entry only to a caller that may read it.
	refusal, refused := errors.AsType[*p2p.RemoteError](err)
	switch {
	case err == nil, refused && refusal.Code == "unavailable":
		r.checks.violated(InvariantMirrorAccess, "%s allowed a Byzantine region to read its mirror of %s",
			voter.Name(), credential.Origin)
	case refused && refusal.Code == "unapproved":
		r.reach("a Byzantine region was denied a mirror")
	}
}

func (r *twinsRun) newRecovery(origin string, operator pci.Signer) (*pci.PrivateKey, mirrorfetch.Credential, error) {
	r.recoveries++
	key := fsmtest.Key(fmt.Sprint("recovery-", r.recoveries))
	credential, err := mirrorfetch.Sign(r.world.Fed.Document, origin, key.Public(), operator)
	return key, credential, err
}

// certifyNewEntry appends an entry to a ledger, and returns its size if another region has its certificate, or 0.
func (r *twinsRun) certifyNewEntry(origin, holder string) int64 {
	index, err := r.submit(origin)
	isCertified := func() (certified bool) {
		r.world.Voters(holder)[0].ReadMirror(origin, func(v *fsm.View) {
			size, _ := v.CertifiedSize() // 0 after an error
			certified = size > index
		})
		return certified
	}

	if err != nil || r.hasOutage() || !r.within(switchTime, isCertified) {
		return 0
	}
	return index + 1
}

// approveRecovery lets an operator of a region approve that a key reads the mirror of an origin.
func (r *twinsRun) approveRecovery(region, origin string, key *pci.PrivateKey) (approved bool) {
	leader := r.world.Leader(region)
	if leader == nil {
		return false
	}

	item := grant.Item{Role: grant.Recovery, Key: key.Public(), Owner: origin, ValidMillis: grant.RecoveryMillis}
	data := grant.Batch{Add: []grant.Item{item}}.Data(leader.Running().Document(), region)
	return r.submitAsOperator(leader, operation{action.AccessGrant, data})
}

// serveFalseMirrors makes the liars' voters answer from changing ledgers, until stop is called: the true mirror, the
// mirror of a copy, and the copy's own ledger. So they offer true certificates, and then send other entries.
func (r *twinsRun) serveFalseMirrors(origin string, copied *world.Twin) (stop func()) {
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
				return twin.Read(read)
			default:
				return twin.ReadMirror(origin, read)
			}
		}

		liar := &mirrorfetch.Server{
			Region:      voter.Region,
			Document:    up.Document,
			Read:        read,
			Snapshots:   func(string) *snapshot.Dir { return snapshot.NewDir(voter.Dir) },
			Certificate: func(string) (int64, []byte) { return 0, nil },
			Vouch:       refuseVoucher,
			Voters:      func() []string { return nil },
			OnRequest:   func(string, federation.Key) {},
			Wall:        time.Now,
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

// fetchLedger continues the first entry of the credential's origin from the mirrors, and returns the resulting head.
func (r *twinsRun) fetchLedger(
	key *pci.PrivateKey, credential mirrorfetch.Credential, wait time.Duration,
) (result mirrorfetch.Result, head invariant.Prefix, err error) {
	cfg := fsm.Config{Region: credential.Origin, Own: r.world.Fed.Document}
	machine, err := r.firstEntryOf(cfg)
	if err != nil {
		return result, head, err
	}
	defer func() { err = errors.Join(err, machine.Close()) }()

	h, err := r.world.Net.NewHost(p2p.HostKey(key))
	if err != nil {
		return result, head, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()

	replace := func(fill func(store.Store) error) (*fsm.Machine, error) {
		st := store.NewMemory(fsm.Series()...)
		if err := fill(st); err != nil {
			return nil, err
		}
		imported, err := fsm.Open(st, cfg)
		if err != nil {
			return nil, err
		}

		err = machine.Close()
		machine = imported
		return imported, err
	}

	result, err = mirrorfetch.Fetch(r.ctx, mirrorfetch.Config{
		Host: h, Credential: credential, Trusted: cfg.Own, Machine: machine, Replace: replace, Wait: wait,
		OnRound: func(mirrorfetch.Result) {}, Progress: func(int64, int64) {},
	})
	if err != nil {
		return result, head, err
	}

	head, err = fsm.Query(machine, wholeLedger)
	return result, head, err
}

// firstEntryOf returns a machine that has replayed the first entry of a region.
func (r *twinsRun) firstEntryOf(cfg fsm.Config) (*fsm.Machine, error) {
	machine, err := fsm.Open(store.NewMemory(fsm.Series()...), cfg)
	if err != nil {
		return nil, err
	}

	for _, voter := range r.world.Voters(cfg.Region) {
		err = voter.Read(func(v *fsm.View) error {
			text, err1 := v.EntryText(0)
			doc, err2 := v.Documents().At(0)
			if err := errors.Join(err1, err2); err != nil {
				return err
			}
			return errors.Join(machine.OfferDocument(doc.Canonical()), machine.ApplyEntries([][]byte{text}))
		})
		if machine.Size() > 0 {
			return machine, nil
		}
	}
	return nil, errors.Join(world.ErrNotRunning, err, machine.Close())
}
