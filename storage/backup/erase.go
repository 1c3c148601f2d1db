package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
)

// ErrUnproven is returned if a backup ends before all hashes of a ledger. It may then belong to another one.
var ErrUnproven = errors.New("the backup is too old to compare with this ledger, so nothing in it was erased")

// ErasuresAfter returns the certified erasures in a later state of the backup's ledger that follow the backup. If there
// are any, and the state does not provably continue the backup, it returns an error.
func (d Dir) ErasuresAfter(ctx context.Context, state fsm.ViewOpener) ([]entry.Erasure, error) {
	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}
	return fsm.Query(state, func(v *fsm.View) ([]entry.Erasure, error) { return d.erasuresAfter(v, latest) })
}

// Erase overwrites the attachments that [Dir.ErasuresAfter] have erased, and returns their number. It adds no entry,
// and changes nothing if there is no such erasure.
func (d Dir) Erase(ctx context.Context, state fsm.ViewOpener) (count int, err error) {
	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return 0, err
	}
	later, err := fsm.Query(state, func(v *fsm.View) ([]entry.Erasure, error) { return d.erasuresAfter(v, latest) })
	if err != nil || len(later) == 0 {
		return 0, err
	}

	lock, err := d.lock()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	// The list comes first, or an audit would take the overwritten attachments for damaged ones.
	if err := d.addLaterErasures(later); err != nil {
		return 0, err
	}

	store, err := attachmentstore.OpenBackup(d.AttachmentDir())
	if err != nil {
		return 0, err
	}
	count, err = store.Erase(later, latest.Size)
	return count, errors.Join(err, store.Close())
}

func (d Dir) erasuresAfter(v *fsm.View, point *checkpoint.Checkpoint) ([]entry.Erasure, error) {
	unsigned, _, err := v.LatestCertificate()
	if err != nil || unsigned == nil {
		return nil, err
	}

	later, err := v.Memories().Erasures(point.Size)
	later = slices.DeleteFunc(later, func(e entry.Erasure) bool { return e.Index >= unsigned.Size })
	if err != nil || len(later) == 0 {
		return nil, err
	}

	// Names prove nothing: a practice restore, or a region that was set up again, has the same ones.
	switch err := v.Contains(checkpoint.HeadOf(point)); {
	case err == nil:
		return later, nil
	case errors.Is(err, merkle.ErrPruned):
		return nil, fmt.Errorf("%w. %s may have erased texts, and the only copy of pruned ones: delete it only once a "+
			"new backup has all that you need", ErrUnproven, d.AttachmentDir())
	case fsm.IsUnproven(err):
		return nil, fmt.Errorf("the backup contains a different ledger (%s)", point.OriginLine)
	default:
		return nil, err
	}
}

// FindAttachmentDamage returns an error for each damaged or missing attachment file of a backup with size entries.
// erasures are those of its ledger, which may have continued since.
func (d Dir) FindAttachmentDamage(size int64, erasures []entry.Erasure) []error {
	applied, err := d.laterErasures()
	if err != nil {
		return []error{err}
	}

	for _, erasure := range erasures {
		if erasure.Index < size {
			applied = append(applied, erasure)
		}
	}

	faults := attachmentstore.InspectBackup(d.AttachmentDir(), applied, func(attachmentstore.InspectedRecord) {})
	if pending := d.checkNoRepairPending(); pending != nil && len(faults) == 0 {
		return []error{pending}
	}
	return faults
}

// laterErasures returns the erasures that [Dir.Erase] has applied without their entries.
func (d Dir) laterErasures() (list []entry.Erasure, err error) {
	text, err := d.read(erasuresName)
	if errors.Is(err, wire.ErrNotFound) {
		return nil, nil
	}
	if err == nil && json.Unmarshal(text, &list) != nil {
		return nil, fmt.Errorf("%s %w", d.path(erasuresName), ErrDamaged)
	}
	return list, err
}

func (d Dir) addLaterErasures(added []entry.Erasure) error {
	list, err := d.laterErasures()
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}

	for _, erasure := range added {
		if !slices.ContainsFunc(list, func(known entry.Erasure) bool { return known.Index == erasure.Index }) {
			list = append(list, erasure)
		}
	}

	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return replaceFile(d.path(erasuresName), append(text, '\n'))
}
