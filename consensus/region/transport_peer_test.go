package region

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestPeerConn_LimitsRequestBytes(t *testing.T) {
	n := newMemNet(0)
	there, back := n.pipe("a", "b"), n.pipe("b", "a")
	layer := &streamLayer{conns: make(map[*peerConn]struct{})}
	c, err := layer.trackConn(&memConn{read: there, write: back}, true)
	if err != nil {
		t.Fatal(err)
	}

	go func() {
		chunk := make([]byte, 1<<20)
		for range 2 * (rpcBytesMax >> 20) {
			if _, err := there.write(chunk); err != nil {
				return
			}
		}
	}()

	read, buffer := 0, make([]byte, 1<<20)
	for err == nil {
		var n int
		n, err = c.Read(buffer)
		read += n
	}

	if !errors.Is(err, errTooManyRequestBytes) || read > rpcBytesMax+len(buffer) {
		t.Errorf("after %d bytes: %v", read, err)
	}

	_ = c.Close()
	layer.handlers.Wait()
}

// singleStreamNetwork is a network whose only stream is given.
type singleStreamNetwork struct {
	Network
	stream net.Conn
}

func (n singleStreamNetwork) Open(context.Context, raft.ServerID) (net.Conn, error) {
	return n.stream, nil
}

// TestPeerConn_DropsStalledSnapshotReceiver reads a snapshot slowly for much longer than the limit, and then stops.
func TestPeerConn_DropsStalledSnapshotReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		trans := newTestTransport(transportConfig{Network: singleStreamNetwork{&memNode{net: newMemNet(0), id: "a"}, near}})
		defer trans.Close()

		ended := make(chan error)
		go func() {
			endless := readerFunc(func(b []byte) (int, error) { return len(b), nil })
			request := &raft.InstallSnapshotRequest{Size: 1 << 30}
			ended <- trans.InstallSnapshot("b", "b", request, &raft.InstallSnapshotResponse{}, endless)
		}()

		for range 6 {
			<-time.After(snapshotStallMax / 2)
			if _, err := io.CopyN(io.Discard, far, 1<<20); err != nil {
				t.Fatalf("a slow receiver was dropped: %v", err)
			}
		}

		stalled := time.Now()
		if err := <-ended; err == nil || time.Since(stalled) > snapshotStallMax {
			t.Errorf("sending ended after %v with %v, want an error within %v", time.Since(stalled), err, snapshotStallMax)
		}
	})
}
