package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/consensus/mirrorfetch"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
)

// FetchConfig configures [FetchAttested].
type FetchConfig struct {
	DataDir *datadir.DataDir // locked by the caller
	// StoreDir has a closed working copy of the region's ledger. It may be missing after an error.
	StoreDir string
	Operator pci.Signer // an operator key or the recovery key
	// Join has multiaddrs with /p2p/ID of further nodes. Those of this region are ignored.
	Join []string

	// Wait is how long to wait for approvals, and for regions that fail. With 0, each region is asked once.
	Wait time.Duration

	// Notef receives sentences for the operator. It may be nil, like the fields below.
	Notef    func(format string, args ...any)
	Progress func(done, total int64)
	Log      *slog.Logger

	Env Env // see [Config.Env]
}

// fetch is one run of [FetchAttested].
type fetch struct {
	FetchConfig

	store   store.Store  // nil while it is closed
	machine *fsm.Machine // likewise
}

// FetchAttested continues a ledger with the attested entries in the mirrors of other regions. It waits only if one of
// them has more, until an operator there has approved. Regions that fail or lie are in the report. After an error, the
// recovery must not continue.
func FetchAttested(ctx context.Context, cfg FetchConfig) (report FetchReport, err error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Env = cmp.Or[Env](cfg.Env, osEnv{})
	if cfg.Notef == nil {
		cfg.Notef = func(string, ...any) {}
	}
	if cfg.Progress == nil {
		cfg.Progress = func(int64, int64) {}
	}

	run := &fetch{FetchConfig: cfg}
	defer func() {
		if err = errors.Join(err, run.close()); err != nil {
			err = fmt.Errorf("fetch attested entries from other regions: %w", err)
		}
	}()

	if err := run.open(); err != nil {
		return report, err
	}

	had := run.machine.Size()
	trusted := run.machine.ActiveDocument()
	isOutdated := trusted.Version < cfg.DataDir.Document.Version
	if isOutdated {
		trusted = cfg.DataDir.Document
	}

	// Other regions may have joined after the backup. Only the operator can name them.
	if len(trusted.Regions) == 1 && len(cfg.Join) == 0 {
		return FetchReport{EntriesBefore: had, Entries: had}, nil
	}

	result, err := run.fetchFromRegions(ctx, trusted)
	report = newFetchReport(had, &result)

	// [Restore] could not verify a backup from before the trusted document.
	if err == nil && isOutdated && !cfg.DataDir.Votes() {
		err = run.checkReached(trusted)
	}
	return report, err
}

func (f *fetch) open() error {
	st, err := openStore(f.Env, f.StoreDir)
	if err != nil {
		return err
	}

	f.store = st
	f.machine, err = fsm.Open(st, fsm.Config{Region: f.DataDir.Identity.Region, Own: f.DataDir.Document})
	if err == nil && f.machine.Size() == 0 {
		err = fmt.Errorf("%s has no ledger to recover from", f.DataDir.Dir)
	}
	return err
}

func (f *fetch) close() (err error) {
	if f.machine != nil {
		err = f.machine.Close()
	}
	if f.store != nil {
		err = errors.Join(err, f.store.Sync(), f.store.Close())
	}

	f.machine = nil
	f.store = nil
	return err
}

func (f *fetch) fetchFromRegions(
	ctx context.Context, trusted *federation.Document,
) (result mirrorfetch.Result, err error) {
	key, err := f.requestKey()
	if err != nil {
		return result, err
	}
	credential, err := mirrorfetch.Sign(trusted, f.DataDir.Identity.Region, key.Public(), f.Operator)
	if err != nil {
		return result, err
	}

	h, err := f.Env.NewHost(p2p.Config{Key: key})
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()

	peers, err := f.findPeers(h, trusted)
	if err != nil {
		return result, err
	}

	if len(trusted.Regions) > 1 {
		f.Notef("Asking the other regions for attested entries as %s.", connect.Fingerprint(key.Public()))
	}

	notes := &fetchProgress{notef: f.Notef, key: key.Public(), keyPath: f.DataDir.Path(datadir.FileRecoveryKey)}
	cfg := mirrorfetch.Config{
		Host:       h,
		Credential: credential,
		Trusted:    trusted,
		Machine:    f.machine,
		Peers:      peers,
		Wait:       f.Wait,
		OnRound:    notes.update,
		Progress:   f.Progress,
	}

	// A voter's store also has its locks and its position in Raft's log, which no snapshot can replace.
	if !f.DataDir.Votes() {
		cfg.Replace = func(fill func(store.Store) error) (*fsm.Machine, error) { return f.replaceStore(ctx, fill) }
	}
	return mirrorfetch.Fetch(ctx, cfg)
}

// requestKey returns the key that other regions approve. It is saved, so that an approval also counts for the next
// attempt. It is not the node key: a region refuses a document with a voter whose key has a grant there.
func (f *fetch) requestKey() (*pci.PrivateKey, error) {
	path := f.DataDir.Path(datadir.FileRecoveryKey)
	key, err := pci.LoadKey(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}

	if key, err = pci.GenerateKey(); err != nil {
		return nil, err
	}
	if err := key.Save(path); err != nil {
		return nil, err
	}
	return key, nil
}

// findPeers returns [mirrorfetch.Config.Peers], and gives the host their addresses. Only a surviving node knows more
// than the document.
func (f *fetch) findPeers(self host.Host, trusted *federation.Document) (map[string][]peer.ID, error) {
	access := p2p.NewAccess(p2p.AccessConfig{Region: f.DataDir.Identity.Region})
	if err := access.SetDocument(trusted); err != nil {
		return nil, err
	}
	if changes, err := discover.ReadChanges(f.DataDir.Path(datadir.FileVoters)); err == nil {
		access.SetVoterChanges(changes)
	} else {
		f.Log.Warn("querying only the voters listed in the federation document", "error", err)
	}

	peers := map[string][]peer.ID{}
	known := self.Peerstore()
	book := p2p.OpenAddressBook(f.DataDir.Path(datadir.FilePeers), f.Log)
	for _, region := range access.ForeignRegions() {
		peers[region] = access.ForeignVoters(region)
		for _, id := range peers[region] {
			book.Learn(id, access.ListedAddresses(id))

			// False hints could use up the timeout of each dial, so skip them if an address is confirmed. The document
			// alone is not enough, because the voter may have moved since.
			addrs, hints := book.SplitAddresses(id)
			if len(addrs) == 0 {
				addrs = hints
			}
			known.AddAddrs(id, addrs, peerstore.PermanentAddrTTL)
		}
	}

	// The document can be later than the address book.
	for _, region := range trusted.Regions {
		for _, voter := range region.Voters {
			known.AddAddrs(p2p.PeerID(voter.NodeKey), p2p.Dialable(voter.Addresses), peerstore.PermanentAddrTTL)
		}
	}

	named, err := p2p.ParseAddresses(self.ID(), f.Join)
	for _, node := range named {
		known.AddAddrs(node.ID, node.Addrs, peerstore.PermanentAddrTTL)
		peers[""] = append(peers[""], node.ID)
	}
	return peers, err
}

// replaceStore implements [mirrorfetch.Config.Replace].
func (f *fetch) replaceStore(ctx context.Context, fill func(store.Store) error) (*fsm.Machine, error) {
	importing := f.StoreDir + ".importing"
	if err := f.Env.RemoveStore(importing); err != nil {
		return nil, err
	}
	if err := withStore(f.Env, importing, fill); err != nil {
		return nil, errors.Join(err, f.Env.RemoveStore(importing))
	}

	if err := errors.Join(f.close(), f.retireStore()); err != nil {
		return nil, err
	}
	if err := os.Rename(importing, f.StoreDir); err != nil {
		return nil, err
	}
	if err := f.open(); err != nil {
		return nil, err
	}

	// The fetch may end between two certificates, and the snapshots so far do not fit the new store.
	err := saveSnapshot(ctx, f.machine, snapshotsOf(f.DataDir, datadir.DirState))
	return f.machine, err
}

// retireStore makes room for an imported store. The old one may be the last copy of its entries, even beside a backup:
// a surviving read replica can have later ones.
func (f *fetch) retireStore() error {
	aside, err := retention.OpenAside(f.DataDir.Path(datadir.DirSetAside), f.Env.RemoveStore, f.Log)
	if err != nil {
		return err
	}
	return aside.Add(f.DataDir.Identity.Region, f.StoreDir, f.Env.Wall())
}

// checkReached returns an error unless the ledger has a certificate under a document or a later one. Only the fetch can
// have recorded that, so the light client has verified it.
func (f *fetch) checkReached(trusted *federation.Document) error {
	return fsm.WithView(f.machine, func(v *fsm.View) error {
		unsigned, _, err := v.LatestCertificate()
		if err != nil || (unsigned != nil && unsigned.Document >= trusted.Version) {
			return err
		}
		return fmt.Errorf("no region has served the entries up to version %d of the federation document, so this "+
			"ledger cannot be verified. Rerun the command after a region has approved the request.\n%s",
			trusted.Version, outdatedAdvice)
	})
}
