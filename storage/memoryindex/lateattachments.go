package memoryindex

import (
	"context"
	"errors"
)

// Bind names the ledger that feeds the index. If the index was fed by another one, Bind deletes it and returns
// [ErrRestarted].
func (x *Index) Bind(ctx context.Context, ledger string) error {
	return x.withOpenFile(ctx, func(ctx context.Context) error {
		var was string
		if err := x.db.QueryRowContext(ctx, `SELECT ledger FROM position`).Scan(&was); err != nil || was == ledger {
			return err
		} else if x.position == 0 {
			return x.exec(ctx, `UPDATE position SET ledger = ?`, ledger)
		}
		x.remove()
		return ErrRestarted
	})
}

// Missing returns the memories that wait for their attachments, from an entry on.
func (tx *Tx) Missing(from int64) (all []Memory, err error) {
	err = tx.x.read(context.Background(), `WHERE missing >= ? ORDER BY missing`, []any{from},
		func(_ int64, m Memory, _ string) error {
			all = append(all, m)
			return nil
		})
	return all, err
}

// IDs returns the ids of the memories that have a text, or wait for one.
func (tx *Tx) IDs() (ids []string, err error) {
	var id string
	err = tx.x.query(context.Background(), `SELECT id FROM memories WHERE NOT forgotten OR missing NOTNULL`, nil,
		[]any{&id}, func() error {
			ids = append(ids, id)
			return nil
		})
	return ids, err
}

// Fill gives a memory of [Tx.Missing] its text.
func (tx *Tx) Fill(m Memory, text string) error {
	x := tx.x
	ctx := context.Background()
	var place int64
	err := x.db.QueryRowContext(ctx, `SELECT place FROM memories WHERE id = ?`, m.ID).Scan(&place)
	if err != nil || x.row(place) == nil {
		return errors.Join(errDamaged, err)
	}

	m.Text = text
	m.Forgotten = false
	terms := m.terms()
	x.setRow(x.row(place), m, terms)
	return errors.Join(tx.addText(place, text, terms),
		x.exec(ctx,
			`UPDATE memories SET entry = (SELECT max(entry) FROM texts), forgotten = 0, missing = NULL WHERE id = ?`,
			m.ID),
		tx.replace(m.ID))
}
