package follow

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// agingOrigin is region a with a short history, certificates and snapshots. It begins 100 days ago.
type agingOrigin struct {
	*origin
	snapshots *snapshot.Dir
	oldest    snapshot.Info
}

func newAgingOrigin(t *testing.T) *agingOrigin {
	t.Helper()
	fed := fsmtest.New(2, 3, fsmtest.OpenRegistration, fsmtest.ShortHistory)
	o := newOriginAt(t, fed, "a", time.Now().UnixMilli()-100*fsmtest.DayMillis)
	return &agingOrigin{origin: o, snapshots: snapshot.NewDir(t.TempDir())}
}

// addDays simulates one day for each argument: it appends that many entries, certifies them and updates the snapshots.
func (o *agingOrigin) addDays(entries ...int) *agingOrigin {
	o.t.Helper()
	for _, count := range entries {
		o.now += fsmtest.DayMillis
		unsigned := o.grow(count).apply(fsm.EncodeSeal()).Checkpoint
		o.apply(fsm.EncodeCertify(unsigned.Number, testregion.Certify(o.t, o.fed, unsigned.Checkpoint())))

		list, err := o.snapshots.Update(o.t.Context(), o.machine)
		check.NoError(o.t, err)
		o.oldest = list[0]
	}
	return o
}

// advanceHorizon lets a tile of entries pass the horizon of both snapshots.
func (o *agingOrigin) advanceHorizon() *agingOrigin { return o.addDays(256, 1, 1, 1, 1) }

// prune deletes the entries that the oldest snapshot replaces.
func (o *agingOrigin) prune() *agingOrigin {
	o.t.Helper()
	if o.oldest.First() == 0 {
		o.t.Fatal("the origin has nothing to prune")
	}
	check.NoError(o.t, o.machine.Prune(o.t.Context(), o.oldest.First()))
	return o
}

func (o *agingOrigin) handler() handler {
	cfg := o.serverConfig()
	cfg.Snapshots = func() *snapshot.Dir { return o.snapshots }
	return handlerFor(newServer(cfg))
}

// certificate implements [MirrorsConfig.Certificate].
func (o *agingOrigin) certificate(string) (size int64, note []byte) {
	_ = fsm.WithView(o.machine, func(v *fsm.View) error {
		unsigned, signed, err := v.LatestCertificate()
		if unsigned != nil {
			size = unsigned.Size
			note = signed
		}
		return err
	})
	return size, note
}

// syncingVoter is a voter of region b with a mirror of region a, from all peers of a mesh. Its stores are in memory.
// A file in each directory names the store, so directories can be renamed.
type syncingVoter struct {
	t        *testing.T
	mesh     *mesh
	origin   *agingOrigin
	own      *origin
	dir      string
	open     func(dir string) (store.Store, error)
	free     func() (int64, error)
	keepAll  bool
	recorder foreignRecorder
	mirrors  *Mirrors

	awaitOwn func() error
	vouchers certificate.FetchVouchers

	mu     sync.Mutex
	stores map[string]store.Store
}

func newSyncingVoter(t *testing.T, n *mesh, o *agingOrigin) *syncingVoter {
	t.Helper()
	v := &syncingVoter{
		t: t, mesh: n, origin: o, own: newOrigin(t, o.fed, "b"),
		dir: filepath.Join(t.TempDir(), "a"), stores: map[string]store.Store{},
	}
	v.open = v.openStore
	v.awaitOwn = func() error { return nil }
	v.vouchers = func(int64, *checkpoint.Checkpoint, func(certificate.Voucher) bool) {}
	v.free = func() (int64, error) { return 1 << 40, nil }
	return v
}

func (v *syncingVoter) openStore(dir string) (store.Store, error) {
	v.mu.Lock()
	defer v.mu.Unlock()

	file := filepath.Join(dir, "name")
	if name, err := os.ReadFile(file); err == nil {
		return nonClosingStore{v.stores[string(name)]}, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	name := strconv.Itoa(len(v.stores))
	v.stores[name] = store.NewMemory(fsm.Series()...)
	return nonClosingStore{v.stores[name]}, os.WriteFile(file, []byte(name), 0o600)
}

func (v *syncingVoter) machine() fsm.Config {
	return fsm.Config{Region: "a", Own: v.origin.fed.Document}
}

func (v *syncingVoter) stateSync(string) *StateSync {
	return &StateSync{
		Dir: v.dir, OpenStore: v.open, RemoveStore: os.RemoveAll, SetAside: v.setAside,
		FreeBytes: v.free, Machine: v.machine, KeepAll: v.keepAll, Logger: discardLogger(),
	}
}

// setAside keeps a store beside the mirror, unless it is empty.
func (v *syncingVoter) setAside(dir string) error {
	st, err := v.open(dir)
	if err != nil {
		return err
	}

	size, err := ledger.View{Reader: st}.Size()
	if err := errors.Join(err, st.Close()); err != nil {
		return err
	}
	if size == 0 {
		return os.RemoveAll(dir)
	}
	return os.Rename(dir, fmt.Sprint(dir, ".until-", size))
}

func (v *syncingVoter) configure(cfg *MirrorsConfig) {
	cfg.Own = v.own.machine
	cfg.OwnRegion = "b"
	cfg.AwaitOwn = func(context.Context) error { return v.awaitOwn() }
	cfg.Vouchers = func(_ context.Context, version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		v.vouchers(version, point, take)
	}
	cfg.Sync = v.stateSync
	cfg.Certificate = v.origin.certificate
	cfg.Open = func(string) (MirrorReplica, error) {
		st, err := v.open(v.dir)
		if err != nil {
			return nil, err
		}
		return OpenMirror(st, v.machine())
	}
	cfg.Discard = func(string) error {
		v.t.Error("the mirror was discarded")
		return nil
	}
}

// start starts the voter, and lets some time pass.
func (v *syncingVoter) start(wait time.Duration, change ...func(*MirrorsConfig)) *Mirror {
	v.stop()
	peers := map[string][]peer.ID{"a": v.mesh.list()}
	v.mirrors = startMirrors(v.t, &mirrorStores{}, &v.recorder, v.mesh, peers, append(change, v.configure)...)
	advanceClock(wait)
	return v.mirrors.Of("a")
}

func (v *syncingVoter) stop() {
	if v.mirrors != nil {
		closeMirrors(v.t, v.mirrors)
		v.mirrors = nil
	}
}

// voteAndStop mirrors the origin, votes for its latest checkpoint, and stops.
func (v *syncingVoter) voteAndStop() {
	v.t.Helper()
	unsigned := v.start(time.Second).Status().Checkpoint
	v.stop()

	note, err := checkpoint.Sign(unsigned.Checkpoint(), v.origin.fed.LogKeys["a"])
	check.NoError(v.t, err)
	if vote := v.own.apply(fsm.EncodeVote("a", 1, note, nil)).Attested; !vote.Accepted() {
		v.t.Fatalf("the vote was refused: %+v", vote)
	}
}

// wantMirror fails unless the mirror is up to date and begins at first, nobody was blamed, and this many old stores
// are all that lies beside the mirror.
func (v *syncingVoter) wantMirror(first int64, aside int) {
	v.t.Helper()
	mirror := v.mirrors.Of("a")
	wantMirrored(v.t, v.origin.origin, mirror)
	check.NoError(v.t, mirror.Read(func(view *fsm.View) error {
		got, err := view.Ledger().First()
		if got != first {
			v.t.Errorf("the mirror begins at entry %d, want %d", got, first)
		}
		return err
	}))

	if alarms := v.recorder.refusals(); len(alarms) > 0 {
		v.t.Errorf("the region was blamed: %+v", alarms[0])
	}

	beside, _ := filepath.Glob(v.dir + ".*")
	old, _ := filepath.Glob(v.dir + ".until-*")
	if len(beside) != aside || len(old) != aside {
		v.t.Errorf("beside the mirror are %q, want %d old stores", beside, aside)
	}
}

// runWithVoter runs a test in a bubble with an origin that is one day old and served by a1 and a2.
func runWithVoter(t *testing.T, test func(*testing.T, *agingOrigin, *syncingVoter)) {
	t.Helper()
	runInMesh(t, func(t *testing.T, n *mesh) {
		o := newAgingOrigin(t).addDays(5)
		n.add("a1", o.handler())
		n.add("a2", o.handler())

		v := newSyncingVoter(t, n, o)
		defer v.stop()
		test(t, o, v)
	})
}

// tamperFrames returns a handler that passes frames of a kind to change.
func tamperFrames(honest handler, kind uint8, change func(*frame)) handler {
	closing := func(ctx context.Context, s Stream) error { return errors.Join(honest(ctx, s), s.Reset()) }
	return relay(closing, func(f *frame, _ io.Writer) bool {
		if f.Kind == kind {
			change(f)
		}
		return true
	})
}

// tamperRequest returns a handler that passes each request to change first.
func tamperRequest(honest handler, change func(*requestBody)) handler {
	return func(ctx context.Context, s Stream) error {
		body, err := readRequest(s)
		if err != nil {
			return err
		}

		change(body)
		var changed bytes.Buffer
		if err := writeRequest(&changed, body); err != nil {
			return err
		}
		return honest(ctx, prefixedStream{s, &changed})
	}
}

// newSingleRegionOrigin returns the only region of a federation. Each call has the same keys and entries.
func newSingleRegionOrigin(t *testing.T) *agingOrigin {
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration, fsmtest.ShortHistory)
	began := time.Now().UnixMilli() - 100*fsmtest.DayMillis
	return &agingOrigin{origin: newOriginAt(t, fed, "a", began), snapshots: snapshot.NewDir(t.TempDir())}
}

// retireKeys gives the only region of a federation new keys.
func (o *agingOrigin) retireKeys() *agingOrigin {
	logKey := fsmtest.Key("new log key")
	o.adopt(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], logKey.Public(), fsmtest.Key("new cosign key").Public())
	})
	o.fed.LogKeys["a"] = logKey
	return o
}

// retireKeysWithBadSignature is like retireKeys, but the operator's proof has an invalid signature.
func (o *agingOrigin) retireKeysWithBadSignature() *agingOrigin {
	logKey := fsmtest.Key("new log key")
	next := o.fed.Next(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], logKey.Public(), fsmtest.Key("new cosign key").Public())
	})

	proof := o.fed.Operator("a", o.now).Sign(action.FederationAdopt, next.Adopts(), "")
	signature := hex.AppendEncode(nil, proof.Signature.Value[:])
	forged := bytes.Replace(proof.Canonical(), signature, bytes.Repeat([]byte("0"), len(signature)), 1)
	if r := o.apply(fsm.EncodeAdopt(o.now, forged, next.Document.Canonical())).Receipts[0]; !r.Accepted() {
		o.t.Fatalf("adoption: %v %s", r.Code, r.Reason)
	}

	o.fed = next
	o.fed.LogKeys["a"] = logKey
	o.agent.Follow(next.Document)
	return o
}

// certifyWith appends an entry, and records what change makes of its certificate. It leaves one snapshot, which has that
// certificate.
func (o *agingOrigin) certifyWith(change func(note []byte) []byte) *agingOrigin {
	unsigned := o.grow(1).apply(fsm.EncodeSeal()).Checkpoint
	o.apply(fsm.EncodeCertify(unsigned.Number, change(testregion.Certify(o.t, o.fed, unsigned.Checkpoint()))))

	o.snapshots = snapshot.NewDir(o.t.TempDir())
	o.oldest = check.Must(o.snapshots.Update(o.t.Context(), o.machine))[0]
	return o
}

// endlessSnapshot returns a handler that slowly sends a huge snapshot.
func endlessSnapshot(_ context.Context, s Stream) error {
	request, err := readRequest(s)
	if err != nil {
		return err
	}
	if request.Snapshot == nil {
		return p2p.WriteMessage(s, FrameBytesMax, &frame{Kind: frameRefusal, Code: refusedPruned, First: 256})
	}

	part := &filePart{Total: snapshot.BytesMax, Data: make([]byte, frameEntriesBytes)}
	for {
		if err := p2p.WriteMessage(s, FrameBytesMax, &frame{Kind: frameSnapshot, Part: part}); err != nil {
			return err
		}
		part.At.Offset = part.end()
		<-time.After(silenceMax - time.Second)
	}
}
