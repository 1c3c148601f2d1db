package follow

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

const logStart = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z

// origin is a region's ledger that tests extend.
type origin struct {
	t         testing.TB
	fed       *fsmtest.Federation
	region    string
	st        store.Store
	machine   *fsm.Machine
	feed      *Feed
	agent     *fsmtest.Sender
	raftIndex uint64
	now       int64
	sessions  int // number of sessions that nextProof has opened
}

func newOrigin(t testing.TB, fed *fsmtest.Federation, region string) *origin {
	t.Helper()
	return newOriginAt(t, fed, region, logStart)
}

// newOriginAt returns an origin whose log time starts at now.
func newOriginAt(t testing.TB, fed *fsmtest.Federation, region string, now int64) *origin {
	t.Helper()
	o := &origin{t: t, fed: fed, region: region, st: store.NewMemory(fsm.Series()...), feed: NewFeed(0), now: now}
	m, err := fsm.Open(o.st, fsm.Config{Region: region})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	o.machine, o.agent = m, fed.Agent("alice", o.now)
	o.apply(fsm.EncodeGenesis(o.now, fed.Document.Canonical()))
	return o
}

func (o *origin) apply(data []byte) fsm.Result {
	o.t.Helper()
	o.raftIndex++
	res, err := o.machine.Apply([]fsm.Command{{Index: o.raftIndex, Term: 1, Data: data}})
	if err != nil {
		o.t.Fatal(err)
	}
	o.feed.Advance(o.machine.Size(), res[0].Checkpoint != nil)
	return res[0]
}

// nextProof returns a proof that opens a session.
func (o *origin) nextProof() *pci.Envelope {
	o.sessions++
	o.agent.NowMillis = o.now
	return o.agent.Sign("session.open", map[string]any{"region": o.region, "session": fmt.Sprintf("s%d", o.sessions)}, "")
}

// grow appends n entries with one proof each.
func (o *origin) grow(n int) *origin {
	o.t.Helper()
	for n > 0 {
		var canonical [][]byte
		for range min(n, 256) {
			canonical = append(canonical, o.nextProof().Canonical())
		}

		o.now += 10
		for _, r := range o.apply(fsm.EncodeProofs(o.now, canonical)).Receipts {
			if r.Code != pci.Success {
				o.t.Fatalf("the origin refused a proof: %v %s", r.Code, r.Reason)
			}
		}

		n -= len(canonical)
	}

	return o
}

// seal adds a checkpoint at the current size, and certifies it.
func (o *origin) seal() *origin {
	o.t.Helper()
	s := o.apply(fsm.EncodeSeal()).Checkpoint
	if s == nil {
		o.t.Fatal("nothing to seal")
	}
	o.apply(o.fed.Certify(s))
	return o
}

func (o *origin) entries() [][]byte {
	o.t.Helper()
	v, err := o.machine.View()
	if err != nil {
		o.t.Fatal(err)
	}
	defer func() { _ = v.Close() }()

	entries, err := v.Ledger().Entries(0, o.machine.Size(), 1<<30)
	if err != nil {
		o.t.Fatal(err)
	}
	return entries
}

// readFunc returns a [Source.Read] that opens its views with view.
func readFunc(view func() (*fsm.View, error)) func(func(*fsm.View) error) error {
	return func(fn func(*fsm.View) error) error {
		v, err := view()
		if err != nil {
			return err
		}
		return errors.Join(fn(v), v.Close())
	}
}

func (o *origin) serverConfig() ServerConfig {
	return ServerConfig{
		Region: o.region, Source: Source{Read: readFunc(o.machine.View), Feed: o.feed, Age: func() time.Duration { return 0 }},
		Mirror: func(string) (Source, bool) { return Source{}, false }, Logger: discardLogger(),
	}
}

func (o *origin) server() *Server {
	o.t.Helper()
	return newServer(o.serverConfig())
}

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// newEmptyReplica returns an empty replica of a region.
func newEmptyReplica(t testing.TB, fed *fsmtest.Federation, region string) *fsm.Machine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: region, Document: documentLookup(fed.Document)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	return m
}

// documentLookup returns an [fsm.Config.Document] that knows only d.
func documentLookup(d *federation.Document) func([32]byte) ([]byte, bool) {
	return func(digest [32]byte) ([]byte, bool) { return d.Canonical(), digest == d.Digest() }
}

// wantSameLedger fails unless the replica has exactly the origin's ledger.
func wantSameLedger(t testing.TB, o *origin, replica *fsm.Machine) {
	t.Helper()
	want, err1 := o.machine.StateRoot()
	got, err2 := replica.StateRoot()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}

	v1, err1 := o.machine.View()
	v2, err2 := replica.View()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = v1.Close(), v2.Close() }()

	if o.machine.Size() != replica.Size() || got != want || v1.CheckpointCount() != v2.CheckpointCount() {
		t.Fatalf("the replica has %d entries, %d seals and state %x; the origin %d, %d and %x",
			replica.Size(), v2.CheckpointCount(), got, o.machine.Size(), v1.CheckpointCount(), want)
	}

	for n := range v1.CheckpointCount() {
		s1, err1 := v1.CheckpointAt(n)
		s2, err2 := v2.CheckpointAt(n)
		if err := errors.Join(err1, err2); err != nil || string(s1.Body()) != string(s2.Body()) {
			t.Fatalf("seal %d: %v, %v: %v", n, s1, s2, err)
		}
	}
}

// wantPrefix fails if the replica has anything that the origin does not have.
func wantPrefix(t testing.TB, o *origin, replica *fsm.Machine) {
	t.Helper()
	if err := checkPrefix(o, replica); err != nil {
		t.Fatal(err)
	}
}

// checkPrefix returns an error if the replica has anything that the origin does not have. Nothing may change the
// replica meanwhile.
func checkPrefix(o *origin, replica *fsm.Machine) error {
	v1, err1 := o.machine.View()
	v2, err2 := replica.View()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	defer func() { _, _ = v1.Close(), v2.Close() }()

	r1, err1 := v1.Ledger().Root(replica.Size())
	r2, err2 := v2.Ledger().Root(replica.Size())
	if err := errors.Join(err1, err2); err != nil || r1 != r2 {
		return fmt.Errorf("the replica's %d entries are not the origin's: %w", replica.Size(), err)
	}

	for n := range v2.CheckpointCount() {
		s1, err1 := v1.CheckpointAt(n)
		s2, err2 := v2.CheckpointAt(n)
		if err := errors.Join(err1, err2); err != nil || string(s1.Body()) != string(s2.Body()) {
			return fmt.Errorf("seal %d: %v, %v: %w", n, s1, s2, err)
		}
	}

	return nil
}

var errReset = errors.New("stream reset")

// pipe is one end of an unbuffered stream in memory. As with libp2p, the other end gets an error other than io.EOF
// after a reset.
type pipe struct {
	net.Conn
	reset *atomic.Bool
}

func newPipe() (a, b *pipe) {
	x, y := net.Pipe()
	reset := new(atomic.Bool)
	return &pipe{x, reset}, &pipe{y, reset}
}

func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if errors.Is(err, io.EOF) && p.reset.Load() {
		err = errReset
	}
	return n, err
}

func (p *pipe) CloseRead() error { return p.SetReadDeadline(time.Unix(1, 0)) }

func (p *pipe) Reset() error {
	p.reset.Store(true)
	return p.Close()
}

// handler handles a peer's end of a stream.
type handler func(ctx context.Context, s Stream) error

// mesh is an in-memory network of the peers that a follower can reach.
type mesh struct {
	mu    sync.Mutex
	peers map[peer.ID]handler // nil: unreachable
	order []peer.ID
	opens map[peer.ID]int
	wg    sync.WaitGroup
	ctx   context.Context
}

func newMesh(ctx context.Context) *mesh {
	return &mesh{peers: map[peer.ID]handler{}, opens: map[peer.ID]int{}, ctx: ctx}
}

// add adds a peer, or replaces its handler.
func (n *mesh) add(p peer.ID, h handler) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, known := n.peers[p]; !known {
		n.order = append(n.order, p)
	}
	n.peers[p] = h
}

func (n *mesh) list() []peer.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]peer.ID(nil), n.order...)
}

func (n *mesh) streamsOpened(p peer.ID) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.opens[p]
}

func (n *mesh) open(_ context.Context, p peer.ID) (Stream, error) {
	n.mu.Lock()
	h := n.peers[p]
	n.opens[p]++
	n.mu.Unlock()
	if h == nil {
		return nil, errors.New("no route to peer")
	}

	near, far := newPipe()
	n.wg.Go(func() {
		if err := h(n.ctx, far); err != nil {
			_ = far.Reset()
			return
		}
		_ = far.Close()
	})

	return near, nil
}

// handlerFor returns a handler that uses a server.
func handlerFor(srv *Server) handler {
	return func(ctx context.Context, s Stream) error { return srv.handleStream(ctx, "follower", s) }
}

// namedHost is a host that only has an ID.
type namedHost struct {
	host.Host
	id peer.ID
}

func (h namedHost) ID() peer.ID { return h.id }

// runningFollower is a running follower in a mesh.
type runningFollower struct {
	t        testing.TB
	follower *Follower
	replica  *fsm.Machine
	mesh     *mesh
	advances atomic.Int64
	done     chan error
	cancel   context.CancelFunc
}

// startFollower follows region a with an empty replica. Its streams end with stop.
func startFollower(t testing.TB, fed *fsmtest.Federation, n *mesh, change ...func(*Config)) *runningFollower {
	t.Helper()
	return startFollowerWith(t, newEmptyReplica(t, fed, "a"), n, change...)
}

func startFollowerWith(t testing.TB, replica *fsm.Machine, n *mesh, change ...func(*Config)) *runningFollower {
	t.Helper()
	r := &runningFollower{t: t, mesh: n, replica: replica, done: make(chan error, 1)}
	cfg := Config{
		Host:         namedHost{id: "follower"},
		Region:       "a",
		Replica:      replica,
		Peers:        n.list,
		Voters:       n.list,
		Wall:         time.Now,
		Logger:       discardLogger(),
		ParseEntries: ParseEntries,
		OnAdvance:    func(int64, bool) { r.advances.Add(1) },
		OnExecuted:   func(*entry.UnsignedCheckpoint) {},
		openStream:   n.open,
	}

	for _, c := range change {
		c(&cfg)
	}

	f, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	r.follower = f
	ctx, cancel := context.WithCancel(n.ctx)
	r.cancel = cancel
	go func() { r.done <- f.Run(ctx) }()
	return r
}

// stop ends the follower and returns the result of Run.
func (r *runningFollower) stop() error {
	r.cancel()
	return <-r.done
}

// relay forwards the frames of an honest server after passing them to change. If change returns false, the frame is not
// forwarded, and change may write something else.
func relay(inner handler, change func(f *frame, out io.Writer) (forward bool)) handler {
	return func(ctx context.Context, s Stream) error {
		near, far := newPipe()
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		defer func() { _ = near.Reset() }()

		wg.Go(func() { _ = inner(ctx, far) })
		var req request
		if err := p2p.ReadMessage(s, requestBytesMax, &req); err != nil {
			return err
		}
		if err := p2p.WriteMessage(near, requestBytesMax, &req); err != nil {
			return err
		}

		wg.Go(func() { // ends when the follower leaves
			_, _ = s.Read(make([]byte, 1))
			_ = near.Reset()
		})
		defer func() { _ = s.Reset() }()

		for {
			f, err := readFrame(near)
			if err != nil {
				return err
			}
			if !change(f, s) {
				continue
			}
			if err := p2p.WriteMessage(s, 2*FrameBytesMax, f); err != nil {
				return err
			}
		}
	}
}

// addVoter adds a voter to the region with an entry of an operator.
func (o *origin) addVoter(name string, key [32]byte, addresses ...string) {
	o.t.Helper()
	op := o.fed.Operator(o.region, o.now)
	env := op.Sign("region.voter", map[string]any{
		"region": o.region, "op": "add", "node": federation.Key(key).String(), "name": name,
		"addresses": addresses,
	}, "")
	if rec := o.apply(fsm.EncodeProofs(o.now, [][]byte{env.Canonical()})).Receipts[0]; rec.Code != pci.Success {
		o.t.Fatalf("the voter was not added: %v %s", rec.Code, rec.Reason)
	}
}

// runInMesh runs a test in virtual time, with a mesh whose peers are removed at the end.
func runInMesh(t *testing.T, test func(t *testing.T, n *mesh)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		n := newMesh(ctx)
		defer n.wg.Wait()
		defer cancel()
		test(t, n)
	})
}

// advanceClock advances virtual time by d, and then waits until all goroutines are idle.
func advanceClock(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// openFed returns a federation of two regions with three voters each, in which any agent may register.
func openFed() *fsmtest.Federation { return fsmtest.New(2, 3, fsmtest.OpenRegistration) }

func singleRegionFed() *fsmtest.Federation { return fsmtest.New(1, 1, fsmtest.OpenRegistration) }

// newOriginNow returns an origin that uses the virtual time as log time.
func newOriginNow(t testing.TB, fed *fsmtest.Federation) *origin {
	return newOriginAt(t, fed, "a", time.Now().UnixMilli())
}

// appendBadSignature appends an entry whose envelope has an invalid signature.
func (o *origin) appendBadSignature() *origin {
	o.t.Helper()
	forged := o.nextProof().Canonical()
	at := strings.Index(string(forged), `"value":"`) + len(`"value":"`)
	copy(forged[at:], strings.Repeat("0", 64))
	if rec := o.apply(fsm.EncodeProofs(o.now, [][]byte{forged})).Receipts[0]; !rec.HasEntry {
		o.t.Fatalf("the forged proof made no entry: %+v", rec)
	}
	return o
}

// fork returns another ledger of the same region with the same first entries.
func (o *origin) fork(size int) *origin {
	o.t.Helper()
	other := newOriginAt(o.t, o.fed, o.region, o.now)
	if err := other.machine.Close(); err != nil {
		o.t.Fatal(err)
	}

	m := newEmptyReplica(o.t, o.fed, o.region)
	if err := m.ApplyEntries(o.entries()[:size]); err != nil {
		o.t.Fatal(err)
	}

	other.machine, other.feed, other.raftIndex = m, NewFeed(int64(size)), 0
	other.sessions, other.now, other.agent = 1000, o.now, o.fed.Agent("mallory", o.now)
	return other
}

// adopt changes the origin's document and activates the new version.
func (o *origin) adopt(change func(*federation.Document)) *origin {
	o.t.Helper()
	next := o.fed.Next(change)
	proof := o.fed.Operator(o.region, o.now).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("adopt %d", next.Document.Version)).Seed()
	})
	if r := o.apply(fsm.EncodeAdopt(o.now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !r.Accepted() {
		o.t.Fatalf("adoption: %v %s", r.Code, r.Reason)
	}

	o.fed = next
	o.agent.Follow(next.Document)
	return o
}

// lastCheckpoint returns the origin's last checkpoint.
func (o *origin) lastCheckpoint() checkpoint.Checkpoint {
	o.t.Helper()
	unsigned, err := fsm.Query(o.machine, (*fsm.View).LastCheckpoint)
	if err != nil {
		o.t.Fatal(err)
	}
	return *unsigned.Checkpoint()
}

func checkpointBodies(o *origin) (bodies []string) {
	o.t.Helper()
	v, err := o.machine.View()
	if err != nil {
		o.t.Fatal(err)
	}
	defer func() { _ = v.Close() }()

	for n := range v.CheckpointCount() {
		s, err := v.CheckpointAt(n)
		if err != nil {
			o.t.Fatal(err)
		}
		bodies = append(bodies, string(s.Body()))
	}

	return bodies
}

// wantSameState fails unless the replica has the origin's entries. Their checkpoints may differ.
func wantSameState(t testing.TB, o *origin, replica *fsm.Machine) {
	t.Helper()
	want, err1 := o.machine.StateRoot()
	got, err2 := replica.StateRoot()
	if err := errors.Join(err1, err2); err != nil || want != got || o.machine.Size() != replica.Size() {
		t.Fatalf("the replica has %d entries and state %x, the origin %d and %x: %v",
			replica.Size(), got, o.machine.Size(), want, err)
	}
}

// foreignRecorder collects what a follower of another region reports.
type foreignRecorder struct {
	mu       sync.Mutex
	refused  []*Refusal
	executed []string // bodies of the checkpoints
}

func (r *foreignRecorder) configure(c *Config) {
	c.Foreign = true
	c.OnRefused = func(refusal *Refusal) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.refused = append(r.refused, refusal)
		return nil
	}

	c.OnExecuted = func(s *entry.UnsignedCheckpoint) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.executed = append(r.executed, string(s.Body()))
	}
}

func (r *foreignRecorder) refusals() []*Refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]*Refusal(nil), r.refused...)
}

// replaceInEntry replaces text in an entry. It returns false if the frame does not have the entry.
func replaceInEntry(t *testing.T, f *frame, index int64, text, instead string) bool {
	if f.Kind != frameEntries || index < f.First || index >= f.First+int64(len(f.Entries)) {
		return false
	}
	e := &f.Entries[index-f.First]
	forged := bytes.Replace(*e, []byte(text), []byte(instead), 1)
	if bytes.Equal(forged, *e) {
		t.Errorf("nothing to forge in %s", *e)
	}
	*e = forged
	return true
}

// editEntry changes an entry in a frame. It returns false if the frame does not contain the entry.
func editEntry(t *testing.T, f *frame, index int64, change func(e *entry.Entry)) bool {
	if f.Kind != frameEntries || index < f.First || index >= f.First+int64(len(f.Entries)) {
		return false
	}

	e, err := entry.Parse(f.Entries[index-f.First])
	if err != nil {
		t.Error(err)
		return false
	}

	change(e)
	f.Entries[index-f.First] = e.AppendCanonical(nil)
	return true
}

// shiftLogTime changes the log time of an entry.
func shiftLogTime(t *testing.T, f *frame, index, by int64) bool {
	return editEntry(t, f, index, func(e *entry.Entry) { e.TimeMillis += by })
}

// brokenStore is a store whose commits can be made to fail.
type brokenStore struct {
	store.Store
	broken bool
}

func (s *brokenStore) Commit(writes []store.Write) error {
	if s.broken {
		return errDisk
	}
	return s.Store.Commit(writes)
}

var errDisk = errors.New("no space left on device")

func mustEncode(t testing.TB, message any) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := p2p.WriteMessage(&b, 4*FrameBytesMax, message); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// withLengthPrefix returns body as a message: preceded by its length in four bytes.
func withLengthPrefix(body ...byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
}

// openTestStream opens a stream to srv and, unless entriesMax is negative, sends a request. It returns the client's end
// and the result of handleStream.
func openTestStream(srv *Server, from, entriesMax int64) (*pipe, chan error) {
	near, far := newPipe()
	done := make(chan error, 1)
	go func() {
		err := srv.handleStream(context.Background(), "follower", far)
		_ = far.Close()
		done <- err
	}()

	if entriesMax >= 0 {
		_ = writeRequest(near, &requestBody{Region: "a", From: from, CheckpointsFrom: from, EntriesMax: entriesMax})
	}
	return near, done
}

// mustReadFrame reads the next frame, and fails unless it has this kind. It skips document frames if another kind is
// wanted.
func mustReadFrame(t *testing.T, r io.Reader, kind uint8) *frame {
	t.Helper()
	f, err := readFrame(r)
	for err == nil && f.Kind == frameDocument && kind != frameDocument {
		f, err = readFrame(r)
	}
	if err != nil || f.Kind != kind {
		t.Fatalf("got %+v, %v; want a frame of kind %d", f, err, kind)
	}
	return f
}
