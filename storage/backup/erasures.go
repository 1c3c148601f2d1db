package backup

import (
	"bytes"
	"context"
	"fmt"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
)

// erasureSet collects what the entries of a ledger have erased. An entry that forgets memories names only their ids, so
// it must be given the entries that stored them first.
type erasureSet struct {
	list     []entry.Erasure
	memories map[string]*storedMemory // by id
	// lastIncomplete is the index of the latest entry that forgot a memory whose entry was not given, or 0.
	lastIncomplete int64
}

func newErasureSet() erasureSet { return erasureSet{memories: map[string]*storedMemory{}} }

type storedMemory struct {
	attachment entry.MemoryAttachment
	replaces   string
	forgotten  bool
}

// mayErase reports whether [erasureSet.add] needs an entry. Parsing all entries would be slow.
func mayErase(entry []byte) bool {
	return bytes.Contains(entry, []byte(action.AttachmentErase)) ||
		bytes.Contains(entry, []byte(action.RegionLimitKey)) ||
		bytes.Contains(entry, []byte(`"`+action.MemoryFamily))
}

func (x *erasureSet) add(e *entry.Entry) {
	if erased, ok := e.Erasure(); ok {
		x.list = append(x.list, erased)
	} else if s, ok := e.StoredMemory(); ok {
		x.memories[fmt.Sprintf("%x", e.Envelope.Digest())] = &storedMemory{
			attachment: entry.MemoryAttachment{Author: e.Envelope.Sender.AgentID, Text: s.Text},
			replaces:   s.Replaces,
		}
	} else if id, oldest, ok := e.ForgottenMemory(); ok {
		if x.memories[oldest] == nil {
			x.lastIncomplete = e.Index
		}

		erased.Index = e.Index
		for m := x.memories[id]; m != nil; id, m = m.replaces, x.memories[m.replaces] {
			if !m.forgotten { // otherwise a later memory may have the same text
				erased.Memories = append(erased.Memories, m.attachment)
				m.forgotten = true
			}
			if id == oldest {
				break
			}
		}

		x.list = append(x.list, erased)
	}
}

// erasuresSince returns the erasures that may cover the entry with an index. It reads all later entries.
func (d Dir) erasuresSince(ctx context.Context, index int64) (_ []entry.Erasure, err error) {
	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}

	found := newErasureSet()
	if found.list, err = d.laterErasures(); err != nil {
		return nil, err
	}
	err = d.eachEntry(ctx, ledger.TileStart(index), latest.Size, func(_ int64, text []byte) error {
		if !mayErase(text) {
			return nil
		}

		e, err := audit.ParseEntry(text)
		if err == nil {
			found.add(e)
		}
		return err
	})
	return found.list, err
}
