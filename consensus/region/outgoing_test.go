package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/protocol/merkle"
)

// TestSnapshotOutlivesPackingAndPruning sends a store with packed and cut files. While the snapshot is on its way, the
// sender packs and then deletes every one of them.
func TestSnapshotOutlivesPackingAndPruning(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	files := func(dir, pattern string) []string {
		list, err := filepath.Glob(filepath.Join(dir, pattern))
		must(err)
		return list
	}

	series := store.Series{Prefix: 'E'}
	options := pebblestore.Options{Series: []store.Series{series}}
	value := func(n uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "%10d", n), 200) }
	from, to := t.TempDir(), t.TempDir()
	sender, err := pebblestore.Open(from, options)
	must(err)
	grow := func(begin, first, end uint64) {
		var writes []store.Write
		for n := begin; n < end; n++ {
			writes = append(writes, store.Write{Key: series.AppendKey(nil, n), Value: value(n)})
		}
		must(sender.Commit(writes), sender.Tidy(t.Context()))
		must(sender.Commit([]store.Write{{Key: series.AppendKey(nil, first), Cut: true}}), sender.Tidy(t.Context()))
	}

	grow(0, 300, 1000)
	sent := files(from, "*values*")
	snaps := &snapshotStore{dir: t.TempDir(), current: &snapshotPointer{}}
	snaps.copyState = func(dir string) (uint64, error) { return 0, sender.Checkpoint(dir) }
	_, body, err := snaps.Open("newest")
	must(err)

	meanwhile := readerFunc(func([]byte) (int, error) {
		grow(1000, 1700, 2000)
		return 0, io.EOF
	})
	_, err = unpack(io.MultiReader(io.LimitReader(body, 100), meanwhile, body), to, &disk{}, 1<<30)
	must(err)
	if left := files(snaps.dir, "*"); len(left) > 0 {
		t.Errorf("after the last byte, the sender still has %v", left)
	}
	if slices.Contains(sent, files(from, "*values*")[0]) || len(files(to, "*.packed")) == 0 {
		t.Fatal("the sender has deleted nothing, or sent no packed file: the test tested nothing")
	}

	receiver, err := pebblestore.Open(to, options)
	must(err)
	for n := range uint64(1000) {
		got, err := receiver.Get(series.AppendKey(nil, n))
		if pruned := errors.Is(err, merkle.ErrPruned); pruned != (n < 300) || (!pruned && !bytes.Equal(got, value(n))) {
			t.Fatalf("record %d arrived as %.20q, %v; want all from 300 on", n, got, err)
		}
	}
	must(body.Close(), sender.Close(), receiver.Close())
}

// oneStream is a network whose only stream is given.
type oneStream struct {
	Network
	stream net.Conn
}

func (n oneStream) Open(context.Context, raft.ServerID) (net.Conn, error) { return n.stream, nil }

// TestStalledReceiverIsDropped reads a snapshot slowly for much longer than the limit, and then stops.
func TestStalledReceiverIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		trans := newTestTransport(transportConfig{Network: oneStream{&memNode{net: newMemNet(0), id: "a"}, near}})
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
