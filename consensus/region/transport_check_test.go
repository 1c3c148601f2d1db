package region

import (
	"bytes"
	"context"
	"errors"
	"io"
	stdnet "net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckRPC_RejectsForgedAndMalformedRequests(t *testing.T) {
	check.E2E(t)

	s := newTestPeers(t, 3)
	a := s[0]
	b := s[1]
	other := s[2]
	to := raft.ServerAddress(b.id)
	send := func(h raft.RPCHeader, entries ...*raft.Log) error {
		return a.trans.AppendEntries(b.id, to, &raft.AppendEntriesRequest{RPCHeader: h, Term: 1, Entries: entries}, &raft.AppendEntriesResponse{})
	}
	addressOnly := rpcHeader(a)
	addressOnly.Addr = []byte(other.id)
	noName := rpcHeader(a)
	noName.ID = nil
	for name, call := range map[string]func() error{
		"another voter's name":    func() error { return send(rpcHeader(other)) },
		"another voter's address": func() error { return send(addressOnly) },
		"no name":                 func() error { return send(noName) },
		"a vote under another name": func() error {
			return a.trans.RequestVote(b.id, to, &raft.RequestVoteRequest{RPCHeader: rpcHeader(other), Term: 9}, &raft.RequestVoteResponse{})
		},
		"a pre-vote under another name": func() error {
			return a.trans.RequestPreVote(b.id, to, &raft.RequestPreVoteRequest{RPCHeader: rpcHeader(other), Term: 9}, &raft.RequestPreVoteResponse{})
		},
		"a takeover under another name": func() error {
			return a.trans.TimeoutNow(b.id, to, &raft.TimeoutNowRequest{RPCHeader: rpcHeader(other)}, &raft.TimeoutNowResponse{})
		},
		"a gap in the entries":     func() error { return send(rpcHeader(a), &raft.Log{Index: 7}) },
		"an entry of unknown type": func() error { return send(rpcHeader(a), &raft.Log{Index: 1, Type: 77}) },
		"a damaged configuration": func() error {
			return send(rpcHeader(a), &raft.Log{Index: 1, Type: raft.LogConfiguration, Data: []byte{0xc1}})
		},
		"a missing entry": func() error { return send(rpcHeader(a), nil) },
		"a snapshot of no version": func() error {
			return a.sendSnapshot(b, raft.InstallSnapshotRequest{
				RPCHeader:    rpcHeader(a),
				Term:         1,
				LastLogIndex: 1,
				LastLogTerm:  1,
			})
		},
		"a snapshot without voters": func() error {
			return a.sendSnapshot(b, raft.InstallSnapshotRequest{
				RPCHeader:       rpcHeader(a),
				SnapshotVersion: 1,
				Term:            1,
				LastLogIndex:    1,
				LastLogTerm:     1,
			})
		},
		"a snapshot of a later term than the leader's": func() error {
			return a.sendSnapshot(b, raft.InstallSnapshotRequest{
				RPCHeader:       rpcHeader(a),
				SnapshotVersion: 1,
				Term:            1,
				LastLogIndex:    1,
				LastLogTerm:     2,
				Configuration: raft.EncodeConfiguration(
					raft.Configuration{Servers: []raft.Server{{ID: a.id, Address: raft.ServerAddress(a.id)}}}),
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			before := len(b.rejections())
			if err := call(); err == nil {
				t.Error("it was answered")
			} else if !strings.Contains(err.Error(), "rejected") && !strings.Contains(name, "snapshot") {
				t.Errorf("it was answered with %v", err)
			}

			if len(b.rejections()) == before {
				t.Error("it was not counted")
			}

			select {
			case rpc := <-b.trans.Consumer():
				t.Errorf("Raft was given %T", rpc.Command)
			default:
			}
		})
	}
}

func (s *testPeer) sendSnapshot(to *testPeer, req raft.InstallSnapshotRequest) error {
	body := bytes.Repeat([]byte{1}, 1<<20)
	req.Size = int64(len(body))
	return s.trans.InstallSnapshot(to.id, raft.ServerAddress(to.id), &req, &raft.InstallSnapshotResponse{}, bytes.NewReader(body))
}

func TestSanitizeAppendEntries_LimitsCommitIndex(t *testing.T) {
	for _, c := range []struct {
		prev          uint64
		entries       int
		commit, after uint64
	}{{80, 0, 85, 80}, {80, 3, 85, 83}, {80, 3, 82, 82}, {0, 0, 5, 0}} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: c.prev, LeaderCommitIndex: c.commit}
		for i := range c.entries {
			req.Entries = append(req.Entries, &raft.Log{Index: c.prev + 1 + uint64(i)})
		}
		if err := sanitizeAppendEntries(req); err != nil {
			t.Fatal(err)
		}
		if req.LeaderCommitIndex != c.after {
			t.Errorf("%+v: commit index %d", c, req.LeaderCommitIndex)
		}
	}
}

// FuzzConfiguration decodes configurations from log entries and snapshots.
func FuzzConfiguration(f *testing.F) {
	f.Add(raft.EncodeConfiguration(raft.Configuration{
		Servers: []raft.Server{
			{Suffrage: raft.Voter, ID: "a", Address: "a"},
			{Suffrage: raft.Nonvoter, ID: "b", Address: "b"},
		},
	}))

	f.Add(raft.EncodeConfiguration(raft.Configuration{}))
	f.Add([]byte{0x81})
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeConfiguration(b)
		if err == nil && len(c.Servers) == 0 {
			t.Fatal("a configuration without servers was taken")
		}
	})
}

// rpcStreams returns what a transport writes for each RPC.
func rpcStreams(f *testing.F, from raft.ServerID, send ...func(raft.Transport) error) (streams [][]byte) {
	f.Helper()
	net := newMemNet(0)
	sender := newTestTransport(transportConfig{
		Network: &memNode{net, from}, Admit: func(raft.ServerID, any) error { return nil },
		RPCTimeout: 20 * time.Millisecond, TransferTimeout: 20 * time.Millisecond,
	})
	defer sender.Close()

	for _, s := range send {
		came := make(chan []byte, 1)
		(&memNode{net, "sink"}).Serve(func(_ raft.ServerID, c stdnet.Conn) {
			b, _ := io.ReadAll(c) // until the sender stops waiting for a response
			came <- b
		})
		if err := s(sender); err == nil {
			f.Fatal("an RPC was answered by nobody")
		}

		b := <-came
		if len(b) < 2 {
			f.Fatalf("an RPC of %d bytes", len(b))
		}
		streams = append(streams, b)
	}

	return streams
}

// FuzzRaftStream checks that any input from a voter gives only valid RPCs with its own name, and that the stream ends
// or gets a response. The test does not cover other lies, because the voters of a region trust each other.
func FuzzRaftStream(f *testing.F) {
	from := raft.ServerID("voter")
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(from)}
	for _, stream := range rpcStreams(f, from, func(t raft.Transport) error {
		return t.AppendEntries("sink", "sink", &raft.AppendEntriesRequest{
			RPCHeader: header, Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 9,
			Entries: []*raft.Log{{Index: 2, Term: 2, Type: raft.LogCommand, Data: []byte("x")}},
		}, &raft.AppendEntriesResponse{})
	}, func(t raft.Transport) error {
		return t.RequestVote("sink", "sink", &raft.RequestVoteRequest{RPCHeader: header, Term: 3, LastLogIndex: 2}, &raft.RequestVoteResponse{})
	}, func(t raft.Transport) error {
		return t.InstallSnapshot("sink", "sink", &raft.InstallSnapshotRequest{
			RPCHeader: header, SnapshotVersion: 1, Term: 2, LastLogIndex: 7, LastLogTerm: 1, Size: 3,
			Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: from}}}),
		}, &raft.InstallSnapshotResponse{}, strings.NewReader("abc"))
	}, func(t raft.Transport) error {
		return t.TimeoutNow("sink", "sink", &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
	}) {
		f.Add(stream)
	}

	f.Add([]byte{0, 0xdd, 0xff, 0xff, 0xff, 0xff}) // an array with about four thousand million elements
	f.Add([]byte{0x7f})
	net := newMemNet(0)
	trans := newTestTransport(transportConfig{
		Network: &memNode{net, "self"},
		Admit:   func(raft.ServerID, any) error { return nil },
	})
	f.Cleanup(func() { _ = trans.Close() })
	faults := make(chan string, 1)
	go func() {
		for rpc := range trans.Consumer() {
			if err := trans.checkRPC(from, rpc.Command); err != nil {
				faults <- err.Error()
			}
			if rpc.Reader != nil {
				_, _ = io.Copy(io.Discard, rpc.Reader)
			}
			rpc.Respond(struct{}{}, nil)
		}
	}()

	f.Fuzz(func(t *testing.T, b []byte) {
		ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
		defer cancel()

		conn, err := (&memNode{net, from}).Open(ctx, "self")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(b); err != nil && !errors.Is(err, io.ErrClosedPipe) { // the receiver may close the stream earlier
			t.Fatal(err)
		}

		near, ok := conn.(*memConn)
		if !ok {
			t.Fatalf("a stream of kind %T", conn)
		}

		near.write.end(false)
		if _, err := io.Copy(io.Discard, near); err != nil && !errors.Is(err, io.ErrClosedPipe) {
			t.Fatal(err)
		}

		select {
		case fault := <-faults:
			t.Fatalf("the stream caused a fault, want none: %v", fault)
		default:
		}
	})
}
