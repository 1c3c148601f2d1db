package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

const logStart = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z

// origin is a region's ledger that tests extend.
type origin struct {
	t      testing.TB
	fed    *fsmtest.Federation
	region string
	st     store.Store
	m      *fsm.Machine
	feed   *Feed
	agent  *fsmtest.Sender
	raft   uint64
	now    int64
	opened int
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
	o.m, o.agent = m, fed.Agent("alice", o.now)
	o.apply(fsm.EncodeGenesis(o.now, fed.Document.Canonical()))
	return o
}

func (o *origin) apply(data []byte) fsm.Result {
	o.t.Helper()
	o.raft++
	res, err := o.m.Apply([]fsm.Command{{Index: o.raft, Term: 1, Data: data}})
	if err != nil {
		o.t.Fatal(err)
	}
	o.feed.Advance(o.m.Size(), res[0].Seal != nil)
	return res[0]
}

// proof returns a proof that opens a session.
func (o *origin) proof() *pci.Envelope {
	o.opened++
	o.agent.NowMillis = o.now
	return o.agent.Sign("session.open", map[string]any{"region": o.region, "session": fmt.Sprintf("s%d", o.opened)}, "")
}

// grow appends n entries with one proof each.
func (o *origin) grow(n int) *origin {
	o.t.Helper()
	for n > 0 {
		var canonical [][]byte
		for range min(n, 256) {
			canonical = append(canonical, o.proof().Canonical())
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

func (o *origin) seal() *origin {
	o.t.Helper()
	s := o.apply(fsm.EncodeSeal()).Seal
	if s == nil {
		o.t.Fatal("nothing to seal")
	}
	o.apply(o.fed.Certify(s))
	return o
}

func (o *origin) entries() [][]byte {
	o.t.Helper()
	v, err := o.m.View()
	if err != nil {
		o.t.Fatal(err)
	}
	defer func() { _ = v.Close() }()

	entries, err := v.Ledger().Entries(0, o.m.Size(), 1<<30)
	if err != nil {
		o.t.Fatal(err)
	}
	return entries
}

func lends(view func() (*fsm.View, error)) func(func(*fsm.View) error) error {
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
		Region: o.region, Source: Source{Read: lends(o.m.View), Feed: o.feed, Age: func() time.Duration { return 0 }},
		Mirror: func(string) (Source, bool) { return Source{}, false }, Logger: quiet(),
	}
}

func (o *origin) server() *Server {
	o.t.Helper()
	return newServer(o.serverConfig())
}

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

// replicaOf returns an empty replica of a region.
func replicaOf(t testing.TB, fed *fsmtest.Federation, region string) *fsm.Machine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: region, Document: documentOf(fed.Document)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	return m
}

func documentOf(d *federation.Document) func([32]byte) ([]byte, bool) {
	return func(digest [32]byte) ([]byte, bool) { return d.Canonical(), digest == d.Digest() }
}

// sameAs fails unless the replica has exactly the origin's ledger.
func sameAs(t testing.TB, o *origin, replica *fsm.Machine) {
	t.Helper()
	want, err1 := o.m.StateRoot()
	got, err2 := replica.StateRoot()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}

	v1, err1 := o.m.View()
	v2, err2 := replica.View()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = v1.Close(), v2.Close() }()

	if o.m.Size() != replica.Size() || got != want || v1.Seals() != v2.Seals() {
		t.Fatalf("the replica has %d entries, %d seals and state %x; the origin %d, %d and %x",
			replica.Size(), v2.Seals(), got, o.m.Size(), v1.Seals(), want)
	}

	for n := range v1.Seals() {
		s1, err1 := v1.SealAt(n)
		s2, err2 := v2.SealAt(n)
		if err := errors.Join(err1, err2); err != nil || string(s1.Body()) != string(s2.Body()) {
			t.Fatalf("seal %d: %v, %v: %v", n, s1, s2, err)
		}
	}
}

// prefixOf fails if the replica has anything that the origin does not have.
func prefixOf(t testing.TB, o *origin, replica *fsm.Machine) {
	t.Helper()
	if err := differs(o, replica); err != nil {
		t.Fatal(err)
	}
}

// differs returns an error if the replica has anything that the origin does not have. Nothing may change the replica
// meanwhile.
func differs(o *origin, replica *fsm.Machine) error {
	v1, err1 := o.m.View()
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

	for n := range v2.Seals() {
		s1, err1 := v1.SealAt(n)
		s2, err2 := v2.SealAt(n)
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

// mesh has the peers that a follower can reach in memory.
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

func (n *mesh) opened(p peer.ID) int {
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

// serves returns a handler that uses a server.
func serves(srv *Server) handler {
	return func(ctx context.Context, s Stream) error { return srv.handleStream(ctx, "follower", s) }
}

// namedHost is a host that only has an ID.
type namedHost struct {
	host.Host
	id peer.ID
}

func (h namedHost) ID() peer.ID { return h.id }

// run is a running follower in a mesh.
type run struct {
	t        testing.TB
	f        *Follower
	replica  *fsm.Machine
	mesh     *mesh
	advances atomic.Int64
	done     chan error
	cancel   context.CancelFunc
}

// start follows region a with an empty replica. Its streams end with stop.
func start(t testing.TB, fed *fsmtest.Federation, n *mesh, change ...func(*Config)) *run {
	t.Helper()
	return startWith(t, replicaOf(t, fed, "a"), n, change...)
}

func startWith(t testing.TB, replica *fsm.Machine, n *mesh, change ...func(*Config)) *run {
	t.Helper()
	r := &run{t: t, mesh: n, replica: replica, done: make(chan error, 1)}
	cfg := Config{
		Host:        namedHost{id: "follower"},
		Region:      "a",
		Replica:     replica,
		Peers:       n.list,
		Voters:      n.list,
		Wall:        time.Now,
		Logger:      quiet(),
		OpenEntries: ParseEntries,
		OnAdvance:   func(int64, bool) { r.advances.Add(1) },
		OnExecuted:  func(*entry.Seal) {},
		openStream:  n.open,
	}

	for _, c := range change {
		c(&cfg)
	}

	f, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	r.f = f
	ctx, cancel := context.WithCancel(n.ctx)
	r.cancel = cancel
	go func() { r.done <- f.Run(ctx) }()
	return r
}

// stop ends the follower and returns the result of Run.
func (r *run) stop() error {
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
