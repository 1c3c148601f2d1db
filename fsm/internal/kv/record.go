package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/store"
)

// PageMax is the maximum number of records that [List] returns.
const PageMax = 1000

// RecordVersion is the first byte of a versioned record. Records outside the ledger's state need one, because no state
// version covers them.
const RecordVersion = 1

// Errors that callers of the state machine test for. Package fsm documents them.
var (
	ErrStop     = errors.New("this replica must stop")
	ErrDiverged = errors.New("replay does not match the recorded result")
)

// Has reports whether a record exists.
func Has(from store.Getter, key []byte) (bool, error) {
	_, err := from.Get(key)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Load reads and decodes a record. If there is none, it returns false and leaves into unchanged.
func Load[T any](from store.Getter, key []byte, into *T) (found bool, err error) {
	value, err := from.Get(key)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read state %q: %w", key, err)
	}

	if err := Unmarshal(value, into); err != nil {
		return false, fmt.Errorf("state %q has an unsupported format: keep the data directory, and use the "+
			"version of bizra that wrote it: %w", key, err)
	}
	return true, nil
}

// Get is like [Load] for a record that should exist. If it is missing, the error wraps [store.ErrNotFound], and its
// message starts with what.
func Get[T any](from store.Getter, key []byte, what string) (*T, error) {
	record := new(T)
	found, err := Load(from, key, record)
	if err == nil && !found {
		err = fmt.Errorf("%s: %w", what, store.ErrNotFound)
	}
	return record, err
}

// Save encodes and writes a record.
func Save(tx *Tx, key []byte, record any) error {
	value, err := Marshal(record)
	if err != nil {
		return fmt.Errorf("encode state %q: %w", key, err)
	}

	tx.Set(key, value)
	return nil
}

// DeleteIf deletes the record at key if isObsolete returns true for it. If there is no such record, the error wraps
// [store.ErrNotFound].
func DeleteIf[T any](tx *Tx, key []byte, isObsolete func(*T) bool) error {
	record, err := Get[T](tx, key, "record")
	if err == nil && isObsolete(record) {
		tx.Delete(key)
	}
	return err
}

// LoadVersioned is like [Load] for a record that starts with a format byte, [RecordVersion]. Records outside the
// ledger's state have one, because no state version covers them. For an unknown format, the error wraps [ErrStop].
func LoadVersioned[T any](from store.Getter, key []byte, into *T) (found bool, err error) {
	value, err := from.Get(key)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read record %q: %w", key, err)
	}

	if len(value) == 0 || value[0] != RecordVersion {
		return false, fmt.Errorf(
			"%w: record %q has an unsupported version: install the newer bizra that wrote it",
			ErrStop, key)
	}
	if err := Unmarshal(value[1:], into); err != nil {
		return false, fmt.Errorf("decode record %q: %w", key, err)
	}
	return true, nil
}

// SaveVersioned is like [Save] but prefixes the record with a format byte, [RecordVersion]; see [LoadVersioned].
func SaveVersioned(tx *Tx, key []byte, record any) error {
	value, err := Marshal(record)
	if err != nil {
		return fmt.Errorf("encode record %q: %w", key, err)
	}

	tx.Set(key, append([]byte{RecordVersion}, value...))
	return nil
}

// List decodes the records with a prefix in key order, starting at the key lower. It returns at most countMax records,
// and never more than [PageMax].
func List[T any](from store.Reader, prefix Prefix, lower []byte, countMax int) (records []T, err error) {
	_, upper := prefix.Range()
	err = from.Scan(lower, upper, func(key, value []byte) error {
		if len(records) >= min(countMax, PageMax) {
			return store.ErrStopScan
		}

		var record T
		if err := Unmarshal(value, &record); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}
		records = append(records, record)
		return nil
	})
	return records, err
}

// Each decodes and visits the records with a prefix in the order of their keys, until visit returns an error.
func Each[T any](from store.Reader, prefix Prefix, visit func(T) error) error {
	lower, upper := prefix.Range()
	return from.Scan(lower, upper, func(key, value []byte) error {
		var record T
		if err := Unmarshal(value, &record); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}
		return visit(record)
	})
}

// ScanTable visits all records whose keys start with the byte table, in key order, until visit returns an error or ctx
// is done.
func ScanTable(ctx context.Context, from store.Reader, table byte, visit func(key, value []byte) error) error {
	return from.Scan([]byte{table}, []byte{table + 1}, func(key, value []byte) error {
		return errors.Join(ctx.Err(), visit(key, value))
	})
}
