package attachmentstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/bizra/bizra/protocol/entry"
)

// SignedFunc is [entry.Entry.AdmitsAttachment] for the ledger entry with an index.
type SignedFunc func(index int64, digest [32]byte) (bool, error)

// Repair makes the damaged store of a stopped voter usable again, and gives up what is lost; see [Store.Salvage].
// erasures must list every erasure in the ledger. It is for a region that has no intact voter, and may be repeated
// after a crash.
func Repair(dir string, erasures []entry.Erasure, isSigned SignedFunc) error {
	store, err := load(dir)
	if err != nil {
		return fmt.Errorf("repair attachments: %w", err)
	}

	store.Forbid(erasures)
	if err := ignoreDamage(store.verifySegments(store.isWrong)); err != nil {
		return fmt.Errorf("repair attachments: %w", err)
	}

	// The old manifest may be lost, so nothing says how much of an open segment was synced.
	for _, seg := range store.segments {
		seg.syncedSize = seg.size
		if !seg.finalized {
			seg.damage = newDamageError(dir, seg.name())
		}
	}

	store.hasManifest = true
	store.isManifestStale = true
	_, err = store.Salvage(isSigned)
	return errors.Join(err, store.Close())
}

// Salvage moves the intact records of each segment that is known to be damaged to a new one, and removes the damaged
// segment. That includes the records behind a damaged header. It returns the paths of the removed files. Do not use the
// store concurrently.
func (s *Store) Salvage(isSigned SignedFunc) (removed []string, err error) {
	if err := s.Close(); err != nil { // the active segment may be a damaged one
		return nil, err
	}

	for _, listed := range s.listSegments() {
		if listed.damage == nil {
			continue
		}
		if err := s.salvageSegment(s.findSegment(listed.number), isSigned); err != nil {
			return nil, fmt.Errorf("salvage attachment file %s: %w", s.path(&listed), err)
		}
		removed = append(removed, s.path(&listed))
	}
	return removed, s.Sync()
}

func (s *Store) salvageSegment(seg *segment, isSigned SignedFunc) error {
	content, err := os.ReadFile(s.path(seg))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: replace the file with a copy that skips bad sectors, or move it elsewhere", err)
	}

	intact, err := salvageRecords(content, isSigned)
	if err != nil {
		return err
	}
	return s.replaceSegment(seg, intact)
}

// salvageRecords returns the intact records in the content of a damaged file.
func salvageRecords(content []byte, isSigned SignedFunc) (intact []byte, err error) {
	for len(content) > 0 {
		rec, isGenuine := parseRecord(content)

		// An agent chooses its texts, so what looks like a record may be a part of one. Only the ledger can tell.
		if isGenuine {
			if isGenuine, err = isSigned(rec.entry, rec.digest); err != nil {
				return nil, err
			}
		}

		// Behind damage, the next record may begin at any byte.
		if !isGenuine || (!rec.isIntact() && !rec.isZeroed()) {
			content = content[1:]
			continue
		}

		if !rec.isZeroed() {
			intact = append(intact, rec.encoded...)
		}
		content = content[rec.size:]
	}
	return intact, nil
}
