package memoryindex

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

var errInjected = errors.New("injected fault")

// failingLedger is the state of a region, on a disk that breaks at some read.
type failingLedger struct {
	store.Store
	machine *fsm.Machine
	failAt  int // number of the first read that fails, from 1; 0: none
	reads   int
}

func (l *failingLedger) read() error {
	if l.reads++; l.failAt > 0 && l.reads >= l.failAt {
		return errInjected
	}
	return nil
}

func (l *failingLedger) View() (*fsm.View, error) { return l.machine.Viewer()(l) }

func (l *failingLedger) Snapshot() (store.Snapshot, error) {
	if err := l.read(); err != nil {
		return nil, err
	}
	snapshot, err := l.Store.Snapshot()
	return failingSnapshot{snapshot, l}, err
}

type failingSnapshot struct {
	store.Snapshot
	ledger *failingLedger
}

func (s failingSnapshot) Get(key []byte) ([]byte, error) {
	if err := s.ledger.read(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s failingSnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.ledger.read(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}

func (*failingLedger) Changed() <-chan struct{}                  { return nil }
func (*failingLedger) AttachmentsArrived() int64                 { return math.MaxInt64 }
func (l *failingLedger) Erasures(int64) ([]entry.Erasure, error) { return nil, l.read() }

func (l *failingLedger) AttachmentsFrom(int64, int64, int64) ([]attachmentstore.Record, int64, error) {
	// The first entry is the genesis, and the second registers the author.
	return []attachmentstore.Record{
		{Entry: 2, Attachment: attachment.Attachment{Text: "kept note"}},
		{Entry: 3, Attachment: attachment.Attachment{Text: "forgotten note"}},
	}, 0, l.read()
}

// A search that hid a failed read could miss a memory, or bring back a forgotten one.
func TestFollower_ReportsEachFailedRead(t *testing.T) {
	check.E2E(t)
	ctx, r := t.Context(), testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	ada := r.Enroll("ada", "acme")
	var stored fsm.Receipt
	for _, text := range []string{"kept note", "forgotten note"} {
		digest := check.Must((&attachment.Attachment{Text: text}).Digest())
		stored = r.Accept(ada.Sign(action.MemoryStore, map[string]any{"region": "a", "scope": "person", "text": digest.Fields()}, ""))
	}
	r.Accept(ada.Sign(action.MemoryForget, map[string]any{"region": "a", "memory": fmt.Sprintf("%x", stored.Digest)}, ""))

	for failAt, isInjected := 1, true; isInjected; failAt++ {
		source := &failingLedger{Store: r.Store, machine: r.Machine, failAt: failAt}
		options := Options{Log: slog.New(slog.DiscardHandler)}
		f := NewFollower(filepath.Join(t.TempDir(), "index"), options, source, func() Attachments { return source })
		search := func() (wire.MemoryList, error) {
			if _, err := f.Search(ctx, 0, nil, wire.MemoryQuery{Owned: true}); err != nil {
				return wire.MemoryList{}, err
			}
			return f.searchWhileLagging(ctx, allScopes, wire.MemoryQuery{Query: "note"})
		}

		_, err := search()
		isInjected = source.reads >= failAt
		if isInjected != errors.Is(err, errInjected) || failAt == 1 && !isInjected {
			t.Errorf("read %d of %d failed, but the error is %v", failAt, source.reads, err)
		}

		source.failAt = 0
		if got := check.Must(search()).Memories; len(got) != 1 || got[0].Text != "kept note" {
			t.Errorf("after read %d failed: got %+v, want only the kept note", failAt, got)
		}
		check.NoError(t, f.index.Close())
	}
}
