package region

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// testPeer is a libp2p host on loopback with a transport.
type testPeer struct {
	host  host.Host
	id    raft.ServerID
	trans *transport

	mu       sync.Mutex
	voters   map[raft.ServerID]bool // IDs that Admit accepts
	rejected []error
}

func (s *testPeer) admit(from raft.ServerID, _ any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.voters[from] {
		return errors.New("not a voter")
	}
	return nil
}

func (s *testPeer) rejections() []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.rejected)
}

func newHost(t *testing.T) host.Host {
	t.Helper()
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	h, err := p2p.NewHost(p2p.Config{Key: key, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	return h
}

// newTestTransport returns a transport with defaults for the fields that are not set.
func newTestTransport(cfg transportConfig) *transport {
	cfg.RPCTimeout = cmp.Or(cfg.RPCTimeout, 5*time.Second)
	cfg.TransferTimeout = cmp.Or(cfg.TransferTimeout, time.Second)
	cfg.Progress = cmp.Or(cfg.Progress, &voterProgress{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.AwaitDurable == nil {
		cfg.AwaitDurable = func(uint64, <-chan struct{}) error { return nil }
	}
	if cfg.CheckAcknowledged == nil {
		cfg.CheckAcknowledged = func(raft.ServerID, uint64) error { return nil }
	}
	if cfg.OnRejected == nil {
		cfg.OnRejected = func(raft.ServerID, error) {}
	}
	return newTransport(cfg)
}

// accessFor returns access rules with these peers as voters.
func accessFor(t *testing.T, ids ...peer.ID) *p2p.Access {
	t.Helper()
	a := p2p.NewAccess(p2p.AccessConfig{
		Region: "a",
		Raft:   func() (p2p.RaftPeers, bool) { return p2p.NewRaftPeers(ids, nil), true },
	})
	return a
}

// exchangeAddrs tells each host the addresses of the others, and returns their IDs.
func exchangeAddrs(hosts ...host.Host) (ids []peer.ID) {
	for _, a := range hosts {
		ids = append(ids, a.ID())
		for _, b := range hosts {
			if a != b {
				a.Peerstore().AddAddrs(b.ID(), b.Addrs(), time.Hour)
			}
		}
	}
	return ids
}

func newTestPeers(t *testing.T, count int) []*testPeer {
	t.Helper()
	var hosts []host.Host
	for range count {
		hosts = append(hosts, newHost(t))
	}

	ids := exchangeAddrs(hosts...)
	var stations []*testPeer
	for _, h := range hosts {
		s := &testPeer{host: h, id: raft.ServerID(h.ID().String()), voters: make(map[raft.ServerID]bool)}
		for _, id := range ids {
			s.voters[raft.ServerID(id.String())] = true
		}

		trans := newTestTransport(transportConfig{
			Network: HostNetwork(h, accessFor(t, ids...)), Admit: s.admit,
			OnRejected: func(_ raft.ServerID, err error) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.rejected = append(s.rejected, err)
			},
		})

		s.trans = trans
		t.Cleanup(func() { _ = trans.Close() })
		stations = append(stations, s)
	}

	return stations
}

func rpcHeader(s *testPeer) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(s.id), Addr: []byte(s.id)}
}

// respond responds to the next RPC that the transport forwards, or fails if there is none.
func (s *testPeer) respond(t *testing.T, response any) any {
	t.Helper()
	select {
	case rpc := <-s.trans.Consumer():
		if rpc.Reader != nil {
			if _, err := io.Copy(io.Discard, rpc.Reader); err != nil {
				t.Error(err)
			}
		}
		rpc.Respond(response, nil)
		return rpc.Command
	case <-time.After(check.Patience):
		t.Error("no RPC came through")
		return nil
	}
}

func TestTransport_ImplementsOptionalInterfaces(t *testing.T) {
	check.E2E(t)

	var trans raft.Transport = newTestPeers(t, 1)[0].trans
	if _, ok := trans.(raft.WithPreVote); !ok {
		t.Error("raft would turn pre-vote off silently")
	}
	if _, ok := trans.(raft.WithClose); !ok {
		t.Error("raft would not close the transport")
	}
}

func TestTransport_CarriesEveryRPC(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 2)
	a, b := s[0], s[1]
	to := raft.ServerAddress(b.id)
	configuration := raft.EncodeConfiguration(raft.Configuration{
		Servers: []raft.Server{{ID: a.id, Address: raft.ServerAddress(a.id)}},
	})
	body := make([]byte, 3<<20)
	_, _ = rand.Read(body)
	for name, call := range map[string]struct {
		response any
		do       func() (granted bool, err error)
	}{
		"append": {&raft.AppendEntriesResponse{Success: true}, func() (bool, error) {
			var resp raft.AppendEntriesResponse
			err := a.trans.AppendEntries(b.id, to, &raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &resp)
			return resp.Success, err
		}},
		"vote": {&raft.RequestVoteResponse{Granted: true}, func() (bool, error) {
			var resp raft.RequestVoteResponse
			err := a.trans.RequestVote(b.id, to, &raft.RequestVoteRequest{RPCHeader: rpcHeader(a), Term: 1}, &resp)
			return resp.Granted, err
		}},
		"pre-vote": {&raft.RequestPreVoteResponse{Granted: true}, func() (bool, error) {
			var resp raft.RequestPreVoteResponse
			err := a.trans.RequestPreVote(b.id, to, &raft.RequestPreVoteRequest{RPCHeader: rpcHeader(a), Term: 1}, &resp)
			return resp.Granted, err
		}},
		"timeout now": {&raft.TimeoutNowResponse{}, func() (bool, error) {
			err := a.trans.TimeoutNow(b.id, to, &raft.TimeoutNowRequest{RPCHeader: rpcHeader(a)}, &raft.TimeoutNowResponse{})
			return true, err
		}},
		"snapshot": {&raft.InstallSnapshotResponse{Success: true}, func() (bool, error) {
			var resp raft.InstallSnapshotResponse
			err := a.trans.InstallSnapshot(b.id, to, &raft.InstallSnapshotRequest{
				RPCHeader: rpcHeader(a), SnapshotVersion: 1, Term: 1, LastLogIndex: 1,
				LastLogTerm: 1, Configuration: configuration, Size: int64(len(body)),
			}, &resp, bytes.NewReader(body))
			return resp.Success, err
		}},
		"pipeline": {&raft.AppendEntriesResponse{Success: true}, func() (bool, error) {
			p, err := a.trans.AppendEntriesPipeline(b.id, to)
			if err != nil {
				return false, err
			}
			defer p.Close()
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &raft.AppendEntriesResponse{}); err != nil {
				return false, err
			}
			answer := <-p.Consumer()
			return answer.Response().Success, answer.Error()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			done := make(chan struct{})
			go func() { defer close(done); b.respond(t, call.response) }()
			granted, err := call.do()
			if err != nil || !granted {
				t.Errorf("RPC = %v, %v; want it granted", granted, err)
			}
			<-done
		})
	}

	if r := b.rejections(); len(r) > 0 {
		t.Errorf("refused: %v", r)
	}
}

func TestHeartbeat_BypassesFastPathHandler(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 2)
	a, b := s[0], s[1]
	b.trans.SetHeartbeatHandler(func(raft.RPC) { t.Error("a heartbeat went beside the main thread") })
	done := make(chan struct{})
	go func() {
		defer close(done)
		// NetworkTransport considers this a heartbeat: it has no entries, no previous entry and no commit index.
		if _, ok := b.respond(t, &raft.AppendEntriesResponse{Success: true}).(*raft.AppendEntriesRequest); !ok {
			t.Error("the heartbeat did not come through the consumer")
		}
	}()

	var resp raft.AppendEntriesResponse
	err := a.trans.AppendEntries(b.id, raft.ServerAddress(b.id), &raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &resp)
	if err != nil || !resp.Success {
		t.Errorf("heartbeat = %v, %v; want success", resp.Success, err)
	}
	<-done
}

func TestTransport_RejectsNonVoters(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 2)
	a, b := s[0], s[1]
	send := func() error {
		return a.trans.AppendEntries(b.id, raft.ServerAddress(b.id), &raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &raft.AppendEntriesResponse{})
	}
	done := make(chan struct{})
	go func() { defer close(done); b.respond(t, &raft.AppendEntriesResponse{Success: true}) }()
	if err := send(); err != nil {
		t.Fatal(err)
	}
	<-done
	// The peer is no longer a voter, but its stream is still open.
	b.mu.Lock()
	delete(b.voters, a.id)
	b.mu.Unlock()
	if err := send(); err == nil {
		t.Error("a former voter was answered on a stream that it had open")
	}
	if len(b.rejections()) == 0 {
		t.Error("it was not counted")
	}

	// A stranger cannot open a stream.
	stranger := newHost(t)
	stranger.Peerstore().AddAddrs(b.host.ID(), b.host.Addrs(), time.Hour)
	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()
	stream, err := stranger.NewStream(ctx, b.host.ID(), p2p.ProtocolRaft)
	if err == nil {
		_ = stream.SetDeadline(time.Now().Add(check.Patience))
		if _, err = stream.Read(make([]byte, 1)); err == nil {
			t.Error("a stranger was answered")
		}
	}
}

func TestTransport_CloseEndsGoroutines(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 2)
	a, b := s[0], s[1]
	for range 4 {
		go func() {
			_ = a.trans.AppendEntries(b.id, raft.ServerAddress(b.id), &raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &raft.AppendEntriesResponse{})
		}()
	}

	// Close with unanswered requests and open streams on both sides.
	rpc := <-b.trans.Consumer()
	if rpc.Command == nil {
		t.Fatal("nothing came")
	}
	if len(transportGoroutines()) == 0 {
		t.Fatal("no goroutines to end: the test does not test")
	}
	if err := errors.Join(a.trans.Close(), b.trans.Close()); err != nil {
		t.Fatal(err)
	}

	check.Eventually(t, check.Patience, "the goroutines to end", func() bool { return len(transportGoroutines()) == 0 })
	if err := a.trans.AppendEntries(b.id, raft.ServerAddress(b.id), &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}); !errors.Is(err, raft.ErrTransportShutdown) {
		t.Errorf("after Close: %v", err)
	}
}

// transportGoroutines returns the stacks of the transport's goroutines.
func transportGoroutines() []string {
	buffer := make([]byte, 4<<20)
	var found []string
	for _, stack := range strings.Split(string(buffer[:runtime.Stack(buffer, true)]), "\n\n") {
		if strings.Contains(stack, "NetworkTransport") || strings.Contains(stack, "region.(*transport)") || strings.Contains(stack, "region.(*hostNetwork)") {
			found = append(found, stack)
		}
	}
	return found
}

func TestTransport_ClosesRemovedPeers(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 2)
	a, b := s[0], s[1]
	go b.respond(t, &raft.AppendEntriesResponse{Success: true})
	if err := a.trans.AppendEntries(b.id, raft.ServerAddress(b.id), &raft.AppendEntriesRequest{RPCHeader: rpcHeader(a), Term: 1}, &raft.AppendEntriesResponse{}); err != nil {
		t.Fatal(err)
	}

	b.trans.closePeersExcept([]raft.ServerID{"somebody else"})
	b.trans.mu.Lock()
	left := len(b.trans.peers)
	b.trans.mu.Unlock()
	if left != 0 {
		t.Errorf("%d peers are kept", left)
	}
}

func TestTransport_NeverSendsBoundaryEntry(t *testing.T) {
	check.E2E(t)

	req := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 3, Type: boundaryType}}}
	s := newTestPeers(t, 1)[0]
	if err := s.trans.AppendEntries("x", "x", req, &raft.AppendEntriesResponse{}); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("sending a boundary entry = %v, want ErrLogNotFound", err)
	}
	if _, err := newPipelineForTest().AppendEntries(req, &raft.AppendEntriesResponse{}); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("pipelining a boundary entry = %v, want ErrLogNotFound", err)
	}
}

func newPipelineForTest() *pipeline { return &pipeline{closed: make(chan struct{})} }

func TestTransport_ReportsNoRejectionDuringShutdown(t *testing.T) {
	var reported []error
	tr := &transport{}
	tr.cfg.Logger = slog.New(slog.DiscardHandler)
	tr.cfg.OnRejected = func(_ raft.ServerID, err error) { reported = append(reported, err) }
	for _, err := range []error{fmt.Errorf("an RPC: %w", ErrClosed), raft.ErrTransportShutdown, errRejected} {
		tr.reportRejectedPeer("a", err)
	}
	if !slices.Equal(reported, []error{errRejected}) {
		t.Errorf("reported %v, want only %v", reported, errRejected)
	}
}

// hashicorp/raft#695: NetworkTransport can handle heartbeats outside the main thread. That can change the term while a
// leader appends an entry, which then has another leader's term. Two logs then differ at the same index and term. The
// test provokes that with a changed transport, and shows that the real one is safe.
func TestHeartbeat_CannotChangeTermDuringAppend(t *testing.T) {
	for name, useFastPath := range map[string]bool{"main thread": false, "the way that raft takes if it can": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runNextTermHeartbeat(t, useFastPath) })
		})
	}
}

// fastPathTransport enables the heartbeat fast path that the real transport ignores.
type fastPathTransport struct{ *transport }

func (b fastPathTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	if r, err := b.peerTransport("b"); err == nil {
		r.trans.SetHeartbeatHandler(handle)
	}
}

func runNextTermHeartbeat(t *testing.T, useFastPath bool) {
	n := newMemNet(time.Millisecond)
	admit := func(raft.ServerID, any) error { return nil }
	ours := newTestTransport(transportConfig{Network: &memNode{n, "a"}, Admit: admit})
	other := newTestTransport(transportConfig{Network: &memNode{n, "b"}, Admit: admit})
	var transport raft.Transport = ours
	if useFastPath {
		transport = fastPathTransport{ours}
	}
	cfg := Config{Logger: slog.New(slog.DiscardHandler)}.withDefaults()
	log := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute, onFailure: func(err error) { t.Error(err) }}, func() bool { return true }, func(bool) {})
	snapshots := raft.NewInmemSnapshotStore()
	alone := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}
	if err := raft.BootstrapCluster(cfg.raftConfig("a"), log, log, snapshots, transport, alone); err != nil {
		t.Fatal(err)
	}
	leader, err := raft.NewRaft(cfg.raftConfig("a"), noopFSM{}, log, log, snapshots, transport)
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, 10*time.Second, "a to lead", func() bool {
		return leader.Apply([]byte("first"), time.Second).Error() == nil
	})
	term := leader.CurrentTerm()

	heartbeat := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("b"), Addr: []byte("b")},
		Term:      term + 1,
	}
	var response raft.AppendEntriesResponse
	if err := other.AppendEntries("a", "a", heartbeat, &response); err != nil || response.Term != term+1 {
		t.Fatalf("the heartbeat of b: %+v, %v", response, err)
	}
	err = leader.Apply([]byte("second"), time.Second).Error()
	last, lookErr := log.LastIndex()
	var entry raft.Log
	if err := errors.Join(lookErr, log.GetLog(last, &entry)); err != nil {
		t.Fatal(err)
	}
	forged := entry.Term == term+1 && string(entry.Data) == "second"
	switch {
	case useFastPath && !forged:
		t.Errorf("offered the way, raft appended %q in term %d (%v), which is right: the fault is gone, and so may its wrapper go",
			entry.Data, entry.Term, err)
	case !useFastPath && (err == nil || forged):
		t.Errorf("a, which led in term %d, appended %q in term %d, which b leads: %v",
			term, entry.Data, entry.Term, err)
	}
	if err := errors.Join(leader.Shutdown().Error(), ours.Close(), other.Close()); err != nil {
		t.Error(err)
	}
}

// noopFSM applies nothing.
type noopFSM struct{}

func (noopFSM) Apply(*raft.Log) any { return nil }

func (noopFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("none is asked for") }

func (noopFSM) Restore(r io.ReadCloser) error { return r.Close() }
