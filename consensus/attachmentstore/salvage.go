package attachmentstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/entry"
)

// SignedFunc is [entry.Entry.AdmitsAttachment] for the ledger entry with an index.
type SignedFunc func(index int64, digest [32]byte) (bool, error)

// Repair makes the damaged store of a stopped voter usable again. It is for a region that has no intact voter.
type Repair struct {
	Entries        int64 // the size of the ledger; the region will use later indexes for other entries
	HasLostEntries bool  // of the ledger or the Raft log, without which a staged attachment cannot be restored
	IsSigned       SignedFunc
	Erasures       []entry.Erasure // all that are in the ledger
	LostErasures   []entry.Erasure // those of the lost entries

	// The caller adds the attachments in these directories afterward. Each may be "".
	Backup   string // a store
	StateDir string // see [Log.RestoreTo]

	// RemainsDir is created if the repair gives up something that no other source has.
	RemainsDir string
}

// Run repairs the store in dir; see [Store.Salvage]. It removes a segment only after its replacement is durable, so it
// may be repeated after a crash.
func (r *Repair) Run(dir string) error {
	store, err := load(dir)
	if err != nil {
		return fmt.Errorf("repair attachments: %w", err)
	}

	// The voter would take a text that a lost erasure has overwritten for damage, so that record must go too.
	store.Forbid(r.Erasures)
	lost := entry.NewErasureSet(r.LostErasures)
	mustGo := func(offset int64, rec *parsedRecord) bool {
		return store.isWrong(offset, rec) || rec.entry >= r.Entries || rec.isCoveredBy(lost)
	}
	if err := ignoreDamage(store.verifySegments(mustGo)); err != nil {
		return fmt.Errorf("repair attachments: %w", err)
	}

	// The old manifest may be lost, so nothing says how much of an open segment was synced.
	for _, seg := range store.segments {
		seg.syncedSize = seg.size
		if !seg.finalized {
			seg.damage = newDamageError(dir, seg.name())
		}
	}

	store.Forbid(slices.Concat(r.Erasures, r.LostErasures))
	if err := r.keepRemains(store); err != nil {
		return fmt.Errorf("keep the attachments that cannot be repaired: %w", err)
	}

	// The cursor may name a lost erasure, and would then hide the next ones.
	if err := durable.RemoveIfExists(filepath.Join(dir, erasureCursorName)); err != nil {
		return fmt.Errorf("repair attachments: %w", err)
	}

	store.hasManifest = true
	store.isManifestStale = true
	_, err = store.Salvage(r.IsSigned)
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

// readSegment returns the content of a file that may be damaged. A missing one is empty.
func readSegment(path string) ([]byte, error) {
	content, err := os.ReadFile(path) //nolint:gosec // a file of a store
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: replace the file with a copy that skips bad sectors, or move it elsewhere", err)
	}
	return content, nil
}

func (s *Store) salvageSegment(seg *segment, isSigned SignedFunc) error {
	content, err := readSegment(s.path(seg))
	if err != nil {
		return err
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
