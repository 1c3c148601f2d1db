package store

import (
	"database/sql/driver"
	"encoding/json"
	"errors"
	"io"
	"iter"

	"github.com/bizra/bizra/agent/homefile"
)

// Tx is a transaction. Its methods return no errors: after the first failure they do nothing and return zero values,
// and [Store.View] or [Store.Update] returns that failure.
type Tx struct {
	conn *conn
	dir  string
	err  error

	durable     bool
	number      uint64 // for [Store.sync]
	afterCommit []func()
	serials     map[string]Serial // the last that this transaction has used, by agent_id
}

// Sync makes [Store.Update] wait until this transaction is on disk, with all earlier ones of any process.
func (tx *Tx) Sync() { tx.durable = true }

// AfterCommit calls do if the transaction is committed, before any other writer or any reader of this [Store] begins.
func (tx *Tx) AfterCommit(do func()) { tx.afterCommit = append(tx.afterCommit, do) }

func (tx *Tx) exec(query string, args ...any) {
	if tx.err == nil {
		tx.err = tx.conn.exec(query, args...)
	}
}

// queryRows returns the result of a query. A row is valid until the next one is read.
func (tx *Tx) queryRows(query string, args ...any) iter.Seq[row] {
	return func(yield func(row) bool) {
		if tx.err != nil {
			return
		}
		result, err := tx.conn.query(query, args...)
		if err != nil {
			tx.err = err
			return
		}
		defer result.Close()

		values := make(row, len(result.Columns()))
		for {
			err := result.Next(values)
			if err != nil && !errors.Is(err, io.EOF) {
				tx.err = err
			}
			if err != nil || !yield(values) {
				return
			}
		}
	}
}

// queryRow returns the first row of a result, or nil.
func (tx *Tx) queryRow(query string, args ...any) row {
	for found := range tx.queryRows(query, args...) {
		return found
	}
	return nil
}

// row is a row of a result. The columns of a nil row, and those of another type, read as zero values.
type row []driver.Value

func (r row) text(column int) (text string) {
	if r != nil {
		text, _ = r[column].(string)
	}
	return text
}

func (r row) number(column int) (number int64) {
	if r != nil {
		number, _ = r[column].(int64)
	}
	return number
}

// intactJSON returns a column of JSON, or nil if it fails its checksum.
func (r row) intactJSON(column int) []byte {
	if value, isIntact := cutChecksum(r.text(column)); isIntact {
		return []byte(value)
	}
	return nil
}

// decode reads a column of JSON, and reports whether it is intact and valid.
func (r row) decode(column int, into any) bool {
	return json.Unmarshal(r.intactJSON(column), into) == nil
}

func asJSON(value any) string { return addChecksum(homefile.Encode(value)) }

func (tx *Tx) readState(name string) row {
	return tx.queryRow("SELECT value FROM state WHERE name = ?", name)
}

func (tx *Tx) setState(name string, value any) {
	tx.exec("INSERT INTO state VALUES (?1, ?2) ON CONFLICT DO UPDATE SET value = ?2", name, asJSON(value))
}

// StoreID identifies the file. If the store is deleted, a new one has another origin, and uses the same numbers again.
func (tx *Tx) StoreID() string { return tx.readState("origin").text(0) }
