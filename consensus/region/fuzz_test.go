package region

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	stdnet "net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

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

// FuzzAddedMark decodes the file that lists who may send entries to a new node.
func FuzzAddedMark(f *testing.F) {
	good, err := json.Marshal(addedMarker{[]raft.ServerID{"a", "b"}})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(good)
	f.Add([]byte(`{}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if mark, err := parseAddedMarker(b); err == nil && len(mark.Senders) == 0 {
			t.Fatal("a mark that names nobody was taken")
		}
	})
}

func FuzzVoteRecord(f *testing.F) {
	f.Add([]byte(`{"writes":3,"values":{"CurrentTerm":"AAAAAAAAAAc="}}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		stored := binary.BigEndian.AppendUint32(slices.Clone(text), checksum(text))
		_, _ = parseVoteRecord(stored)

		stored[len(stored)/2] ^= 1
		if _, err := parseVoteRecord(stored); err == nil {
			t.Fatal("a record with a flipped bit was accepted")
		}
	})
}

// FuzzMarks checks that the file of the marks opens whatever it holds, and can then be raised.
func FuzzMarks(f *testing.F) {
	f.Add([]byte{})
	f.Add(append(make([]byte, 8), bytes.Repeat([]byte{0xff}, 9)...))
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "marks")
		check.NoError(t, os.WriteFile(path, content, 0o600))

		marks := check.Must(openMarks(path))
		check.NoError(t, errors.Join(marks.raise(markVoteWrites, 7), marks.close()))

		again := check.Must(openMarks(path))
		defer again.close()
		if got := again.atOpen[markVoteWrites]; got != 7 {
			t.Errorf("the raised mark is %d, want 7", got)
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
			b, _ := io.ReadAll(c) // until the sender stops waiting for an answer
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
// or gets an answer. The test does not cover other lies, because the voters of a region trust each other.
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
