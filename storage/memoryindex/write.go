package memoryindex

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// A Tx changes the index within [Index.Update].
type Tx struct {
	x      *Index
	erased bool
	stale  bool // see selectStaleKey
}

// Update lets f apply the ledger's entries from one position up to another, in one transaction. Searches wait
// meanwhile. It returns [ErrRestarted] if the index is not at from. After any error, ask [Index.Position] where to go
// on.
func (x *Index) Update(ctx context.Context, from, to int64, f func(*Tx) error) error {
	defer periodic.Wake(x.added)
	return x.withOpenFile(ctx, func(ctx context.Context) error {
		if x.position != from {
			return ErrRestarted
		}
		return x.transact(ctx, func(tx *Tx) error {
			x.position = to
			return errors.Join(f(tx), x.exec(ctx, `UPDATE position SET entries = ?`, to))
		})
	})
}

// transact runs f in a transaction. After a failure it closes the file, so that the next call reads the rows again.
func (x *Index) transact(ctx context.Context, f func(*Tx) error) error {
	tx := &Tx{x: x}
	err := x.exec(ctx, `BEGIN`)
	if err == nil {
		err = f(tx)
	}
	if err == nil && tx.stale { // only once, because it reads every memory
		err = x.exec(ctx, `INSERT INTO words (words) VALUES ('delete-all');
			INSERT INTO words (rowid, terms)
				SELECT m.place, terms FROM memories m JOIN texts USING (entry) WHERE NOT forgotten ORDER BY m.place`)
	}
	if err == nil {
		err = x.exec(ctx, `COMMIT`)
	}
	if err == nil && tx.erased {
		err = x.truncateLog(ctx)
	}
	if err != nil {
		return errors.Join(err, x.disconnect())
	}
	return nil
}

// Add adds a memory, whose Index must be above all earlier ones. If it replaces a memory of the same scope, searches no
// longer find that one. A memory without a text counts as forgotten and replaces nothing, until [Tx.Fill] or
// [Tx.Forget].
func (tx *Tx) Add(m Memory) error {
	missing := sql.NullInt64{Int64: m.Index, Valid: m.Text == "" && !m.Forgotten}
	m.Forgotten = m.Forgotten || missing.Valid
	if m.Forgotten {
		m.Text = ""
	}

	m.ReplacedBy = ""
	m.Hidden = false
	m.Score = 0
	text := m.Text
	terms := m.terms()
	place := tx.x.addRow(m, terms).place
	m.Text = ""
	fixed, err := json.Marshal(m)
	err = errors.Join(err, tx.addText(place, text, terms), tx.x.exec(context.Background(),
		`INSERT INTO memories (place, id, entry, memory, forgotten, missing)
			VALUES (?, ?, (SELECT max(entry) FROM texts), ?, ?, ?)`,
		place, m.ID, string(fixed), m.Forgotten, missing))
	if err != nil || m.Replaces == "" || missing.Valid {
		return err
	}
	return tx.replace(m.ID)
}

// termBytesPerByte limits the terms of a memory, so that its author's quota bounds the index. Chinese needs 11 bytes
// for a character of 3. Only ligatures need more: U+FDFA alone stands for four words.
const termBytesPerByte = 4

// terms returns the terms by which a memory is found, as far as they fit the limit.
func (m *Memory) terms() string {
	if m.Text == "" {
		return ""
	}

	source := m.Author + " " + m.Owner + " " + time.UnixMilli(m.Time).UTC().Format("2 January 2006 ") + m.Text
	terms := strings.Join(append(tokenize(source, true), symbolTerms(m.Text)...), " ")

	bytesMax := termBytesPerByte * len(source)
	if len(terms) <= bytesMax {
		return terms
	}
	lastSpace := strings.LastIndexByte(terms[:bytesMax+1], ' ')
	return terms[:max(lastSpace, 0)]
}

func (tx *Tx) addText(place int64, text, terms string) error {
	err := tx.x.exec(context.Background(), `INSERT INTO texts VALUES (NULL, ?, CAST(? AS BLOB), CAST(? AS BLOB))`,
		place, text, terms)
	if err != nil || text == "" {
		return err
	}
	return tx.x.exec(context.Background(), `INSERT INTO words (rowid, terms) VALUES (?, ?)`, place, terms)
}

// replace retires the memory that another one replaces.
func (tx *Tx) replace(by string) error {
	return tx.retire(`replaced_by = ?1 WHERE id = (SELECT memory ->> 'Replaces' FROM memories WHERE id = ?1)
		AND place >> 32 = (SELECT place >> 32 FROM memories WHERE id = ?1) AND replaced_by = ''`, by)
}

// Hide hides the memories that an author has stored before an entry.
func (tx *Tx) Hide(author string, before int64) error {
	return tx.retire(`hidden = 1 WHERE memory ->> 'Author' = ? AND memory ->> 'Index' < ?`, author, before)
}

// Authors returns the entry of each author's oldest memory that is not hidden.
func (tx *Tx) Authors() (map[string]int64, error) {
	const statement = `SELECT memory ->> 'Author', min(memory ->> 'Index') FROM memories WHERE NOT hidden GROUP BY 1`

	oldest := map[string]int64{}
	var author string
	var index int64
	err := tx.x.query(context.Background(), statement, nil, []any{&author, &index}, func() error {
		oldest[author] = index
		return nil
	})
	return oldest, err
}

// FTS5 finds a page by the beginning of its first word, and keeps that key when the word is deleted.
// selectStaleKey reports whether a key resembles the given terms, and no word begins with it any more. A stem may
// differ in its last two letters.
const selectStaleKey = `SELECT EXISTS (SELECT 1 FROM (SELECT substr(term, 2) AS k FROM words_idx)
	WHERE length(k) > 0 AND instr(CAST(' ' || ? AS BLOB), CAST(' ' || substr(k, 1, max(1, length(k) - 2)) AS BLOB))
	AND instr((SELECT CAST(term AS BLOB) FROM vocabulary WHERE term >= CAST(k AS TEXT) LIMIT 1), k) IS NOT 1)`

// Forget erases the text, words and vectors of a memory. It ignores a memory that is unknown or already forgotten.
func (tx *Tx) Forget(id string) error {
	index := tx.x
	ctx := context.Background()
	var place, entry int64
	var terms string
	err := index.db.QueryRowContext(ctx,
		`SELECT m.place, entry, terms FROM memories m JOIN texts USING (entry) WHERE id = ? AND NOT forgotten`,
		id).Scan(&place, &entry, &terms)
	if errors.Is(err, sql.ErrNoRows) { // it may still wait for its text
		return errors.Join(index.exec(ctx, `UPDATE memories SET missing = NULL WHERE id = ?`, id), tx.replace(id))
	} else if err != nil {
		return err
	}

	tx.erased = true
	err = errors.Join(
		tx.retire(`forgotten = 1 WHERE id = ?`, id),
		index.exec(ctx, `INSERT INTO words (words, rowid, terms) VALUES ('delete', ?, ?)`, place, terms),
		index.exec(ctx, `INSERT INTO words (words) VALUES ('flush')`),
		index.exec(ctx,
			`UPDATE texts SET text = zeroblob(length(text)), terms = zeroblob(length(terms)) WHERE entry = ?`,
			entry),
		index.exec(ctx, `UPDATE vectors SET vector = zeroblob(length(vector)) WHERE place = ?`,
			place))
	if err != nil || tx.stale {
		return err
	}

	return index.db.QueryRowContext(ctx, selectStaleKey, terms).Scan(&tx.stale)
}

// retire makes an update after which searches no longer find the memories that it changed.
func (tx *Tx) retire(update string, args ...any) error {
	var place int64
	var forgotten bool
	statement := `UPDATE memories SET ` + update + ` RETURNING place, forgotten`
	return tx.x.query(context.Background(), statement, args, []any{&place, &forgotten},
		func() error {
			r := tx.x.row(place)
			if r == nil {
				return errDamaged
			}
			r.dead = true
			r.forgotten = forgotten
			r.hash = 0
			r.signs = nil
			return nil
		})
}
