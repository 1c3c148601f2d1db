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
	"github.com/bizra/bizra/sdk/wire"
)

// Erase overwrites the attachments that a later state of the backup's ledger has erased, and returns their number. Only
// certified erasures count. It adds no entry, and changes nothing if there is no such erasure.
func (d Dir) Erase(ctx context.Context, state fsm.ViewOpener) (count int, err error) {
	newest, err := d.newest(ctx)
	if err != nil {
		return 0, err
	}
	later, err := fsm.Query(state, func(v *fsm.View) ([]entry.Erasure, error) { return erasuresAfter(v, newest) })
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

	texts, err := attachmentstore.Open(d.AttachmentDir())
	if err != nil {
		return 0, err
	}
	count, err = texts.Erase(later, newest.Size)
	return count, errors.Join(err, texts.Close())
}

// erasuresAfter returns the certified erasures that follow a checkpoint, unless that belongs to another ledger.
func erasuresAfter(v *fsm.View, point *checkpoint.Checkpoint) ([]entry.Erasure, error) {
	seal, _, err := v.LatestCertificate()
	if err != nil || seal == nil {
		return nil, err
	}

	// A backup can be older than all hashes, and then only its origin line is compared.
	own := seal.Checkpoint()
	err = v.Contains(checkpoint.HeadOf(point))
	if errors.Is(err, fsm.ErrOtherRoot) || own.Federation() != point.Federation() || own.Region() != point.Region() {
		return nil, fmt.Errorf("the backup has another ledger, of %s", point.Origin)
	}
	if err != nil && !fsm.IsUnproven(err) {
		return nil, err
	}

	later, err := v.Memories().Erasures(point.Size)
	return slices.DeleteFunc(later, func(e entry.Erasure) bool { return e.Index >= seal.Size }), err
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
	return put(d.path(erasuresName), append(text, '\n'))
}
