package pool

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/bizra/bizra/internal/durable"
)

// The books in a user's directory.
const (
	fileEarnings = "earnings.db"
	filePayments = "payments.db"
)

// book is a file of accounts. It is open only during a transaction, because all providers of a home have one key and
// must share one book, and `bizra models earnings` reads it while they run.
type book struct {
	path string
	// testStep is called before and after each transaction. A test returns an error to simulate a crash.
	testStep func() error

	mu    sync.Mutex // spares this process the polling for the file's lock
	named bool       // the file's name is durable
}

// transact runs change, and returns when its writes are on disk. If change fails, nothing is written.
func (b *book) transact(change func(*bbolt.Bucket) error) (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.testStep != nil {
		if err := b.testStep(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.testStep()) }()
	}

	db, err := bbolt.Open(b.path, 0o600, &bbolt.Options{Timeout: stepTimeout})
	if err != nil {
		return fmt.Errorf("failed to open %s: %w", b.path, err)
	}
	defer db.Close()

	if !b.named {
		if err := durable.SyncDirs(filepath.Dir(b.path)); err != nil {
			return err
		}
		b.named = true
	}

	return db.Update(func(tx *bbolt.Tx) error {
		records, err := tx.CreateBucketIfNotExists([]byte("records"))
		if err != nil {
			return err
		}
		return change(records)
	})
}

// updateRecord changes one record. A new record begins as the zero value.
func updateRecord[T any](records *bbolt.Bucket, key string, change func(*T) error) error {
	var record T
	if text := records.Get([]byte(key)); text != nil {
		if err := json.Unmarshal(text, &record); err != nil {
			return fmt.Errorf("failed to read record %q: %w", key, err)
		}
	}

	if err := change(&record); err != nil {
		return err
	}

	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return records.Put([]byte(key), text)
}
