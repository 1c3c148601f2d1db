// Package store holds all per-call state in one SQLite database: the log, pending calls, responses, turns and the
// outbox. Transactions are atomic across all of them.
//
// A store is safe for concurrent use by multiple processes. Transactions survive process crashes, and those that add to
// the outbox also survive machine crashes. Because an agent may tamper with the file, its contents must not authorize a
// call, except for [Tx.EarlierCalls] and [Tx.Origins]. Unlike the call index, the store cannot be rebuilt, so it is
// never deleted when corrupted.
package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
)

// Files of a store in its home.
const (
	File     = settings.FileStore
	FileLock = "calls.lock" // held during a transaction that writes
)

var (
	// ErrNotSynced indicates a transaction that is committed, but that a crash of the machine may undo.
	ErrNotSynced = errors.New("the record may not have been written to disk")
	// ErrDamaged indicates a file that [Repair] must replace.
	ErrDamaged = errors.New("the call store is corrupt: run `bizra up`")
)

// Store is a process's access to the store of a home. It is safe for concurrent use.
type Store struct {
	// Reached is called at each point where a crash must do no harm. Only tests set it.
	Reached func(point string)

	dir    string
	writer chan struct{} // full while a goroutine holds [FileLock] or waits for it

	mu   sync.Mutex // held during each transaction
	conn *conn      // nil before the first transaction, and after a failure

	reserving   sync.Once
	isLockedOut atomic.Bool   // a wait for the locks of SQLite has failed since the last commit
	commits     atomic.Uint64 // number of transactions that were committed to the write-ahead log

	syncMu  sync.Mutex
	synced  uint64 // commits up to this one are on disk, unless they failed
	failed  uint64 // commits up to this one may be lost, because of syncErr
	syncErr error
}

// New returns the store in a home. The first transaction opens its file.
func New(dir string) *Store {
	return &Store{dir: dir, writer: make(chan struct{}, 1), Reached: func(string) {}}
}

func (s *Store) path() string { return filepath.Join(s.dir, File) }

// Close closes the file; a later transaction opens it again. Without Close nothing is lost, but the next process has
// to read the write-ahead log.
func (s *Store) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disconnect()
}

// View calls read with the store as it is at one moment. It works on a full disk too. read must not begin another
// transaction. The error may match [ErrDamaged].
func (s *Store) View(read func(*Tx)) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	err := s.connect()
	if err != nil {
		defer s.disconnect()
		err = s.connectToRead(err)
	}
	if err != nil {
		return s.classifyError(err)
	}

	_, err = s.transact("BEGIN", func(tx *Tx) error {
		read(tx)
		return nil
	})
	return err
}

// Update calls change in a transaction, and commits it unless change or a statement fails. All other writers wait
// meanwhile, so change must be quick, and must not begin another transaction.
//
// After an error nothing has changed, unless it matches [ErrNotSynced]. It matches [durable.ErrBusy] if the context
// ended during the wait for other writers, and [syscall.ENOSPC] if the disk is full. It may match [ErrDamaged].
func (s *Store) Update(ctx context.Context, change func(*Tx) error) error {
	tx, err := s.commit(ctx, change)
	if err != nil {
		return err
	}

	s.Reached("committed")
	if !tx.durable {
		return nil
	}
	return s.sync(tx.number)
}

// commit is [Store.Update] without the sync, for which other writers need not wait.
func (s *Store) commit(ctx context.Context, change func(*Tx) error) (*Tx, error) {
	unlock, err := s.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()

	tx, err := s.transact("BEGIN IMMEDIATE", func(tx *Tx) error {
		defer s.Reached("before-commit")
		return change(tx)
	})
	if err != nil {
		return nil, err
	}

	s.reserving.Do(func() { reserveUnrecorded(s.dir) })
	if s.isLockedOut.Swap(false) {
		_ = s.conn.exec("PRAGMA busy_timeout = " + busyMillis) // the transaction is committed in any case
	}

	// With a rollback journal, SQLite has synced already.
	if s.conn.usesWAL {
		tx.number = s.commits.Add(1)
	}
	for _, do := range tx.afterCommit {
		do()
	}
	return tx, nil
}

// lock takes [FileLock] and s.mu, and opens or creates the file. Goroutines wait in order, and only one of them polls
// for other processes. SQLite's own lock would not do: it knows no context, and does not cover the serials.
func (s *Store) lock(ctx context.Context) (unlock func(), err error) {
	if err := s.waitForWriters(ctx); err != nil {
		return nil, err
	}

	held, err := durable.Lock(ctx, filepath.Join(s.dir, FileLock), durable.LockPoll)
	if err != nil {
		<-s.writer
		return nil, err
	}

	s.mu.Lock()
	unlock = func() {
		s.mu.Unlock()
		_ = held.Close() // nothing was written to it
		<-s.writer
	}

	err = s.connect()
	if errors.Is(err, fs.ErrNotExist) {
		if err = s.create(); err == nil {
			err = s.connect()
		}
	}
	if err != nil {
		unlock()
		return nil, s.classifyError(err)
	}
	return unlock, nil
}

// waitForWriters takes s.writer. It returns [durable.ErrBusy] only if another goroutine holds it.
func (s *Store) waitForWriters(ctx context.Context) error {
	// If the context has already ended, the second select would choose at random and could blame a free lock.
	select {
	case s.writer <- struct{}{}:
		return nil
	default:
	}

	select {
	case s.writer <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: write to %s: %w", durable.ErrBusy, s.path(), ctx.Err())
	}
}

// transact runs one transaction. The caller must hold s.mu, and have a connection.
func (s *Store) transact(begin string, run func(*Tx) error) (*Tx, error) {
	tx := &Tx{conn: s.conn, dir: s.dir}
	committed := false
	defer func() {
		if committed {
			return
		}

		// After a failed statement the state of the connection is unknown. Closing it rolls back too.
		tx.exec("ROLLBACK")
		if tx.err != nil {
			s.disconnect()
		}
	}()

	tx.exec(begin)
	tx.checkSchema()
	err := run(tx)
	if err == nil {
		tx.exec("COMMIT")
	}
	if tx.err != nil {
		return nil, s.classifyError(tx.err)
	}

	committed = err == nil
	return tx, err
}

// sync returns when a commit and all before it are on disk. The commits that arrive during one sync share the next.
//
// With synchronous=FULL, SQLite would sync the write-ahead log at each commit, while all other writers wait. So it runs
// with NORMAL, which omits only that sync. If a checkpoint has moved the commit meanwhile, it has synced both files.
func (s *Store) sync(number uint64) error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()

	if number > s.synced {
		lastFailed := s.syncErr != nil && s.failed == s.synced
		s.synced = s.commits.Load()

		// A failed sync may have left a hole in the write-ahead log, and SQLite recovers no commit behind a hole.
		err := syncFile(s.path() + suffixWAL)
		if err == nil && lastFailed {
			err = s.checkpointWAL()
		}
		if err != nil {
			s.failed = s.synced
			s.syncErr = fmt.Errorf("%w: %w", ErrNotSynced, err)
		}
		s.Reached("synced")
	}

	// A failed sync is not repeated, because a second one can succeed although the data is lost.
	if number > 0 && number <= s.failed {
		return s.syncErr
	}
	return nil
}

// checkpointWAL moves all commits from the write-ahead log into the database, and syncs that.
func (s *Store) checkpointWAL() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.connect(); err != nil {
		return err
	}

	tx := &Tx{conn: s.conn}
	blocked := tx.queryRow("PRAGMA wal_checkpoint(TRUNCATE)").number(0) != 0
	if blocked {
		return errors.New("another process is using " + s.path())
	}
	return tx.err
}

// syncFile ignores a missing file, because the last connection deletes the write-ahead log after a checkpoint.
func syncFile(path string) error {
	file, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0) //nolint:gosec // of the home
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}
