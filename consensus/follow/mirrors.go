package follow

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// ErrMirrorUnusable is wrapped by errors of [MirrorsConfig.Open] if the data can't be used, because it is damaged or
// from another program. The mirror is then discarded and rebuilt. After other errors, it is reopened later.
var ErrMirrorUnusable = errors.New("this mirror cannot be used")

// MirrorReplica is the replica of a mirror.
type MirrorReplica interface {
	Replica
	// Check verifies all data of the replica. It is called before a whole region is blamed, while the replica doesn't
	// change.
	Check(ctx context.Context) error
	Close() error
}

// OpenMirror opens the replica of a mirror in st, and takes ownership of st: it closes the store after an error, and
// otherwise the replica's Close does. The error wraps [ErrMirrorUnusable] if the state machine can't continue from the
// data.
func OpenMirror(st store.Store, cfg fsm.Config) (MirrorReplica, error) {
	mirror := &storedMirror{yield: func() error { return nil }}
	cfg.Yield = func() error { return mirror.yield() }

	m, err := fsm.Open(st, cfg)
	if err != nil {
		return nil, errors.Join(markUnusable(err), st.Close())
	}

	mirror.Stored = fsm.Stored{Machine: m, Store: st}
	mirror.cfg = cfg
	return mirror, nil
}

// ReadStore calls read with the ledger in a store that nobody follows, and then closes the store. A panic becomes an
// error, because the store may be one whose mirror has panicked.
func ReadStore(st store.Store, cfg fsm.Config, read func(*fsm.View) error) error {
	err := catchPanic(func() error {
		machine, err := fsm.Open(st, cfg)
		if err != nil {
			return err
		}

		err = fsm.WithView(machine, read)
		return errors.Join(err, machine.Close())
	})
	return errors.Join(err, st.Close())
}

// markUnusable wraps err with [ErrMirrorUnusable], which makes the caller discard the store. It returns err unchanged
// if the host has only run out of file descriptors, memory or disk space, because the data may then be intact.
func markUnusable(err error) error {
	for _, transient := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, transient) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", ErrMirrorUnusable, err)
}

// StoreError wraps an error from opening the store of a mirror with [ErrMirrorUnusable], which makes the caller discard
// and rebuild the store, unless the error is transient. A locked store and all system call errors, such as a full disk,
// count as transient, except for a missing file.
func StoreError(err error) error {
	var errno syscall.Errno
	isTransient := errors.As(err, &errno) && !errors.Is(err, fs.ErrNotExist)
	if isTransient || errors.Is(err, pebblestore.ErrLocked) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrMirrorUnusable, err)
}

// storedMirror is the [MirrorReplica] that [OpenMirror] returns: a state machine with its store.
type storedMirror struct {
	fsm.Stored
	cfg   fsm.Config
	yield func() error // implements [fsm.Config.Yield]; set by [Mirror.openReplica]
}

// Check implements [MirrorReplica] with [fsm.Check], without progress reports.
func (m *storedMirror) Check(ctx context.Context) error {
	return fsm.Check(ctx, m.Store, m.cfg, func(string, int64, int64) {})
}

// MirrorsConfig configures [Mirrors].
type MirrorsConfig struct {
	Host    host.Host
	Regions []string // whose ledgers to mirror
	// Open opens the mirror of a region, or creates an empty one. It is called concurrently for different regions.
	Open func(region string) (MirrorReplica, error)
	// Discard sets aside the data that Open opened. The mirror is closed.
	Discard func(region string) error
	// Sync returns [Config.Sync] for the mirror of a region. It is called once for each, and may be nil.
	Sync func(region string) *StateSync
	// Keep returns how many entries of a mirror were voted for or certified. It is called if the region now has a
	// different ledger. If the region no longer has these entries, the mirror is kept, because it may be the last copy.
	// See [EntriesToKeep].
	Keep func(region string, v *fsm.View) (size int64, err error)
	// Peers returns the known voters of a region; see [Config.Peers]. If none is connected, a mirror that is behind
	// asks LocalVoters too.
	Peers     func(region string) []peer.ID
	Connected func(peer.ID) bool
	// Own is the state of this node's region, OwnRegion. It has the region's votes.
	Own       fsm.ViewOpener
	OwnRegion string
	// AwaitOwn waits until Own has everything that the region has acknowledged. Like Vouchers, it is needed only with
	// Sync.
	AwaitOwn func(context.Context) error
	// Vouchers is a [certificate.FetchVouchers] with a context.
	Vouchers func(ctx context.Context, version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool)
	// OnExecuted and OnRefused do the same as in [Config], for all mirrors. They are called concurrently for different
	// regions. A rebuilt mirror reports its checkpoints again.
	OnExecuted func(region string, seal *entry.UnsignedCheckpoint)
	OnRefused  func(*Refusal)
	// Pause returns why the mirror of a region may not grow now, or "". It is called every few seconds. See
	// [PauseReason].
	Pause func(region string) (why string)
	// OnOpened is called when a mirror that contains a checkpoint becomes readable, and again when its state is
	// verified.
	OnOpened func(region string)
	// OnVoters is called when the voters in a mirror change. It must not block, and may be nil.
	OnVoters func(region string, voters []registry.Voter)
	// Standby starts the mirrors as standbys; see [Mirrors.SetStandby].
	Standby bool
	// LocalVoters lists the other voters of this node's region, the leader first. Standbys are updated from them.
	LocalVoters func() []peer.ID
	// Certificate returns the latest verified certificate of a region, or size 0. It must not block, and may be nil.
	Certificate func(region string) (size int64, note []byte)
	// Certified returns the number of a region's entries that are known to be certified. A standby with
	// fewer entries is updated. It must not block.
	Certified    func(region string) int64
	Wall         func() time.Time // as in [Config], like OpenEntries
	ParseEntries EntryParser
	Frames       *FrameCache
	Metrics      prometheus.Registerer
	Logger       *slog.Logger

	openStream func(ctx context.Context, p peer.ID) (Stream, error) // replaced by tests
	avoidFor   time.Duration                                        // changed by tests
}

const (
	reopenMin  = time.Second // before a failed mirror is reopened; doubled after each failure
	reopenMax  = time.Minute
	rebuildMin = time.Minute // between two rebuilds of a mirror; doubled each time
	rebuildMax = time.Hour

	standbyTick     = 500 * time.Millisecond // between updates of two standbys
	standbyInterval = 2 * time.Minute        // between updates of one standby when nothing new is certified
)

// Mirrors keeps a mirror of the ledger and the state of each other region, by replaying every entry. A failure in one
// region affects neither the others nor this node. A mirror that is damaged or forked is discarded and rebuilt.
type Mirrors struct {
	cfg          MirrorsConfig
	mirrors      map[string]*Mirror
	scheduler    *scheduler
	mergedVoters atomic.Pointer[map[peer.ID]p2p.ForeignVoter] // cached result of Voters; nil if outdated
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	standby      atomic.Bool
	modeChanged  chan struct{} // signals a change of standby; capacity 1

	mu             sync.Mutex
	votersByRegion map[string]map[peer.ID]p2p.ForeignVoter // guarded by mu: the voters that each ledger lists
}

// NewMirrors starts to copy and replay the ledgers of cfg.Regions in the background. It doesn't wait until the mirrors
// are open.
func NewMirrors(cfg MirrorsConfig) *Mirrors {
	ctx, cancel := context.WithCancel(context.Background())
	ms := &Mirrors{
		cfg:            cfg,
		mirrors:        make(map[string]*Mirror),
		scheduler:      newScheduler(runtime.GOMAXPROCS(0)),
		cancel:         cancel,
		modeChanged:    make(chan struct{}, 1),
		votersByRegion: make(map[string]map[peer.ID]p2p.ForeignVoter),
	}

	ms.standby.Store(cfg.Standby)
	for _, r := range cfg.Regions {
		ms.mirrors[r] = newMirror(ms, r)
	}

	ms.wg.Go(func() { ms.run(ctx) })
	return ms
}

// Of returns the mirror of a region, or nil.
func (ms *Mirrors) Of(region string) *Mirror { return ms.mirrors[region] }

// Status returns the status of all mirrors, in the order of Regions.
func (ms *Mirrors) Status() []MirrorStatus {
	list := make([]MirrorStatus, 0, len(ms.mirrors))
	for _, r := range ms.cfg.Regions {
		list = append(list, ms.mirrors[r].Status())
	}
	return list
}

// Voters returns the voters of the other regions, as this node's mirrors of their ledgers list them, for
// [p2p.AccessConfig.Foreign]. The result doesn't depend on the order in which mirrors were opened. The caller must not
// change it.
func (ms *Mirrors) Voters() map[peer.ID]p2p.ForeignVoter {
	if all := ms.mergedVoters.Load(); all != nil {
		return *all
	}

	ms.mu.Lock()
	defer ms.mu.Unlock()

	all := make(map[peer.ID]p2p.ForeignVoter)
	for _, region := range ms.cfg.Regions {
		for id, v := range ms.votersByRegion[region] {
			// If several regions list a node, it belongs to all of them. Otherwise, one region could take another's
			// voter by listing its key.
			if earlier, isListed := all[id]; isListed {
				v = p2p.ForeignVoter{
					Regions:   slices.Concat(earlier.Regions, v.Regions),
					Addresses: slices.Concat(earlier.Addresses, v.Addresses),
				}
			}
			all[id] = v
		}
	}

	ms.mergedVoters.Store(&all)
	return all
}

// Close stops following and closes all mirrors. It returns the errors from closing their stores.
func (ms *Mirrors) Close() error {
	ms.cancel()
	ms.wg.Wait()
	var errs []error
	for _, m := range ms.mirrors {
		m.silenceCheck.Stop()
		m.metrics.Unregister()
		errs = append(errs, m.closeErr)
	}
	return errors.Join(errs...)
}

// setVoters records the voters that the ledger of region lists, and invalidates the cached result of Voters.
func (ms *Mirrors) setVoters(region string, voters []registry.Voter) {
	listed := make(map[peer.ID]p2p.ForeignVoter, len(voters))
	regions := []string{region}
	for _, v := range voters {
		id := p2p.PeerID(v.NodeKey)
		listed[id] = p2p.ForeignVoter{Regions: regions, Addresses: v.Addresses}
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.votersByRegion[region] = listed
	ms.mergedVoters.Store(nil) // recomputed lazily, because many regions change while a node starts
}

// Source returns this node's mirror of a region's ledger, for a [Server] to stream, or false if there is none. Other
// voters of this region update their mirrors from it.
func (ms *Mirrors) Source(region string) (Source, bool) {
	m := ms.mirrors[region]
	if m == nil {
		return Source{}, false
	}

	src := Source{Read: m.Read, Feed: m.feed, Age: func() time.Duration { return m.Status().Age }}
	if m.sync != nil {
		src.Snapshots = func() *snapshot.Dir { return snapshot.NewDir(snapshot.PathOf(m.sync.Dir)) }
	}
	return src, true
}
