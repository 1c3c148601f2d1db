package fsm

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// EntryFunc returns the verified ledger entry with an index.
type EntryFunc func(index int64) ([]byte, error)

// CheckSnapshot compares the records of a snapshot with its certificate, as an [Import] does, but stores no entries
// in st, which must be empty and is of no use afterward. It returns the first entry that an import would need, or
// [ErrSnapshot]. The caller must have verified the certificate. readEntry is called with ascending indexes.
func CheckSnapshot(
	ctx context.Context, st store.Store, cfg Config, certificate []byte, records iter.Seq2[SnapshotRecord, error],
	readEntry EntryFunc,
) (first int64, err error) {
	// Sessions are most of a snapshot, and st may be in memory, so store only their hashes.
	hashed := func(yield func(SnapshotRecord, error) bool) {
		for record, err := range records {
			if len(record.Key) > 0 && record.Key[0] == keyRecord {
				hash := sha256.Sum256(record.Value)
				record.Value = hash[:]
			}
			if !yield(record, err) {
				return
			}
		}
	}

	// The state hash is compared before the version. Nothing is executed here, so an older binary can still back up.
	_, err = BeginImport(ctx, st, cfg, certificate, 0, hashed)
	if _, isNewer := errors.AsType[*VersionError](err); err != nil && !isNewer {
		return 0, err
	}

	var head headRecord
	if _, err := kv.Load(st, stateHead.Key(""), &head); err != nil {
		return 0, err
	}

	// The state hash covers only which entries are the latest of their sessions. Each of those has its record's hash.
	err = st.Scan(tempRecordKey(0), []byte{keyImport, tempRecord + 1}, func(key, hash []byte) error {
		index, _ := kv.ParseIndex(key[2:]) // the import has made the key
		data, err := readEntry(index)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}

		e, err := entry.Parse(data)
		if err == nil && e.Outcome.Record != hexOf(hash) {
			err = fmt.Errorf("%w: its session %q differs from entry %d", ErrSnapshot, e.Outcome.Session, index)
		}
		return err
	})
	return roundDownToGroup(head.History.Horizon), err
}
