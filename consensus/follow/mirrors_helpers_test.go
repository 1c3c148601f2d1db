package follow

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/protocol/entry"
)

// nonClosingStore is a store that stays open when a mirror is closed.
type nonClosingStore struct{ store.Store }

func (nonClosingStore) Close() error { return nil }

// mirrorStores has the stores of a node's mirrors, and counts what happens to them.
type mirrorStores struct {
	mu        sync.Mutex
	fed       *fsmtest.Federation
	stores    map[string]store.Store
	opened    map[string]int
	discarded map[string]int
	openErr   map[string]error
	wrap      func(store.Store) store.Store // changes the store that the next opening returns
}

func newMirrorStores(fed *fsmtest.Federation) *mirrorStores {
	return &mirrorStores{
		fed:       fed,
		stores:    map[string]store.Store{},
		opened:    map[string]int{},
		discarded: map[string]int{},
		openErr:   map[string]error{},
	}
}

func (d *mirrorStores) open(region string) (MirrorReplica, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.opened[region]++
	if err := d.openErr[region]; err != nil {
		return nil, err
	}
	if d.stores[region] == nil {
		d.stores[region] = store.NewMemory()
	}

	st := store.Store(nonClosingStore{d.stores[region]})
	if d.wrap != nil {
		st = d.wrap(st)
	}
	return OpenMirror(st, fsm.Config{Region: region, Document: documentLookup(d.fed.Document)})
}

func (d *mirrorStores) discard(region string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discarded[region]++
	delete(d.stores, region)
	return nil
}

func (d *mirrorStores) count(region string) (opened, discarded int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.opened[region], d.discarded[region]
}

func (d *mirrorStores) set(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
}

// noState is the state of a node while a snapshot is installed.
type noState struct{}

func (noState) View() (*fsm.View, error) { return nil, fsm.ErrNoState }

// mirrorsConfig returns a configuration that lacks only the regions, their stores and their peers.
func mirrorsConfig(h host.Host) MirrorsConfig {
	return MirrorsConfig{
		Host:         h,
		Keep:         func(string, *fsm.View) (int64, error) { return 0, nil },
		OnExecuted:   func(string, *entry.UnsignedCheckpoint) {},
		OnRefused:    func(*Refusal) {},
		Connected:    func(peer.ID) bool { return true },
		Own:          noState{},
		Certified:    func(string) int64 { return 0 },
		Pause:        func(string) string { return "" },
		OnOpened:     func(string) {},
		Wall:         time.Now,
		ParseEntries: ParseEntries,
		Logger:       discardLogger(),
	}
}

// startMirrors mirrors regions over a mesh. Each region has its own peers.
func startMirrors(
	t testing.TB, d *mirrorStores, recorder *foreignRecorder, n *mesh, byRegion map[string][]peer.ID, change ...func(*MirrorsConfig),
) *Mirrors {
	t.Helper()
	regions := make([]string, 0, len(byRegion))
	for _, r := range []string{"a", "b", "c"} {
		if _, ok := byRegion[r]; ok {
			regions = append(regions, r)
		}
	}

	var follow Config
	recorder.configure(&follow)
	cfg := mirrorsConfig(namedHost{id: "follower"})
	cfg.Regions = regions
	cfg.Open = d.open
	cfg.Discard = d.discard
	cfg.openStream = n.open
	cfg.Peers = func(region string) []peer.ID { return byRegion[region] }
	cfg.OnExecuted = func(_ string, s *entry.UnsignedCheckpoint) { follow.OnExecuted(s) }
	cfg.OnRefused = func(r *Refusal) { _ = follow.OnRefused(r) }
	for _, c := range change {
		c(&cfg)
	}
	return NewMirrors(cfg)
}

// wantMirrored fails unless the mirror has exactly the origin's ledger.
func wantMirrored(t testing.TB, o *origin, c *Mirror) {
	t.Helper()
	want, err := o.machine.View()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = want.Close() }()

	root, err := want.Ledger().Root(o.machine.Size())
	if err != nil {
		t.Fatal(err)
	}

	err = c.Read(func(v *fsm.View) error {
		size, err := v.Ledger().Size()
		if err != nil || size != o.machine.Size() {
			return fmt.Errorf("%d entries of %d: %w", size, o.machine.Size(), err)
		}
		got, err := v.Ledger().Root(size)
		if err != nil || got != root {
			return fmt.Errorf("root %v, want %v: %w", got, root, err)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("read the mirror: %v; its status is %+v", err, c.Status())
	}
}

func closeMirrors(t testing.TB, s *Mirrors) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// observeRequest forwards a stream and passes its request to see.
func observeRequest(inner handler, see func(*requestBody)) handler {
	return func(ctx context.Context, s Stream) error {
		var asked bytes.Buffer
		body, err := readRequest(teeStream{s, &asked})
		if err != nil {
			return err
		}
		see(body)
		return inner(ctx, prefixedStream{s, &asked})
	}
}

type teeStream struct {
	Stream
	seen *bytes.Buffer
}

func (s teeStream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	s.seen.Write(b[:n])
	return n, err
}

// prefixedStream is a stream that first returns bytes that were read before.
type prefixedStream struct {
	Stream
	before *bytes.Buffer
}

func (s prefixedStream) Read(b []byte) (int, error) {
	if s.before.Len() > 0 {
		return s.before.Read(b)
	}
	return s.Stream.Read(b)
}

// deleteSessionRecord deletes the record that refers to a session.
func deleteSessionRecord(t testing.TB, st store.Store, id string) {
	t.Helper()
	key := []byte("N" + id)
	if _, err := st.Get(key); err != nil {
		t.Fatalf("there is no session %q to forget: %v", id, err)
	}
	if err := st.Commit([]store.Write{{Key: key, Delete: true}}); err != nil {
		t.Fatal(err)
	}
}

// deleteLastRecordWith deletes the last record whose value contains the text.
func deleteLastRecordWith(t *testing.T, st store.Store, text string) {
	t.Helper()
	var key []byte
	for _, r := range storetest.Records(t, st, nil, nil) {
		if bytes.Contains(r.Value, []byte(text)) {
			key = r.Key
		}
	}

	if key == nil {
		t.Fatalf("no record has %q", text)
	}
	if err := st.Commit([]store.Write{{Key: key, Delete: true}}); err != nil {
		t.Fatal(err)
	}
}

func deleteRecordsWithPrefix(t *testing.T, st store.Store, prefix byte) {
	t.Helper()
	writes := storetest.Records(t, st, []byte{prefix}, []byte{prefix + 1})
	for i := range writes {
		writes[i].Delete = true
	}

	if len(writes) == 0 {
		t.Fatalf("no record begins with %q", prefix)
	}
	if err := st.Commit(writes); err != nil {
		t.Fatal(err)
	}
}

// busyStore fails once as if no more files could be opened: at its first read, or at its second snapshot.
type busyStore struct {
	store.Store
	failGet, failSnapshot *atomic.Bool // the failure has not happened yet
	snapshots             int
}

func (b *busyStore) Get(key []byte) ([]byte, error) {
	if b.failGet.Swap(false) {
		return nil, errBusy
	}
	return b.Store.Get(key)
}

func (b *busyStore) Snapshot() (store.Snapshot, error) {
	b.snapshots++
	if b.snapshots == 2 && b.failSnapshot.Swap(false) {
		return nil, errBusy
	}
	return b.Store.Snapshot()
}

var errBusy = &fs.PathError{Op: "open", Path: "000123.sst", Err: syscall.EMFILE}
