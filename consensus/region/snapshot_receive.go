package region

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotReceiver stores and verifies a snapshot from another voter, outside of Raft. Raft would do that on its main
// goroutine, and this node could neither vote nor respond to heartbeats until the end. Afterward, Raft gets the request
// with the ID of the stored snapshot as its body ([snapshotSink.Write]).
type snapshotReceiver struct {
	store      *snapshotStore
	id         string
	pointer    snapshotPointer
	from       raft.ServerID
	term       uint64 // term of the sender
	totalBytes int64
	startedAt  time.Time
	logger     *slog.Logger
	loggedAt   time.Time

	cancel         context.CancelFunc
	done           chan struct{} // closed by finish
	isHandedToRaft bool          // Raft will install the snapshot; guarded by store.mu

	receivedBytes  atomic.Int64
	verifyProgress atomic.Pointer[string] // nil before the verification starts
}

const receiveLogInterval = 10 * time.Second

// receive stores and verifies the snapshot in the body of an InstallSnapshot request. It does so outside of Raft, whose
// main goroutine could neither vote nor respond to heartbeats meanwhile. It returns the name that Raft gets as the body
// instead. The caller must call release when Raft has responded.
func (s *snapshotStore) receive(
	ctx context.Context, from raft.ServerID, request *raft.InstallSnapshotRequest, body io.Reader,
) (name string, release func(), err error) {
	configuration, err := decodeConfiguration(request.Configuration)
	if err != nil {
		return "", nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	receiver := &snapshotReceiver{
		store:      s,
		from:       from,
		term:       request.Term,
		totalBytes: request.Size,
		startedAt:  time.Now(),
		loggedAt:   time.Now(),
		cancel:     cancel,
		done:       make(chan struct{}),
		pointer: snapshotPointer{
			Index:              request.LastLogIndex,
			Term:               request.LastLogTerm,
			Configuration:      configuration,
			ConfigurationIndex: request.ConfigurationIndex,
		},
	}
	if err := s.beginReceive(ctx, receiver); err != nil {
		cancel()
		return "", nil, err
	}

	receiver.logger.Info("receiving a snapshot", "bytes", receiver.totalBytes, "index", receiver.pointer.Index)
	if err := receiver.storeAndVerify(ctx, body); err != nil {
		return "", nil, errors.Join(fmt.Errorf("receive snapshot %s: %w", receiver.id, err), receiver.finish())
	}

	receiver.logger.Info("received and verified a snapshot", "took", time.Since(receiver.startedAt))
	return receiver.id, func() {
		if err := receiver.finish(); err != nil {
			receiver.logger.Warn("failed to remove an obsolete snapshot; it will be removed on the next start",
				"error", err)
		}
	}, nil
}

// beginReceive assigns r its ID, and makes it the only snapshot that is being received. It fails if a leader of a later
// term is already sending one.
func (s *snapshotStore) beginReceive(ctx context.Context, r *snapshotReceiver) error {
	for {
		s.mu.Lock()
		previous := s.receiving
		if previous == nil {
			s.lastSerial++
			r.id = fmt.Sprintf("%s-%d", snapshotID(&r.pointer), s.lastSerial)
			r.logger = s.logger.With("from", string(r.from), "id", r.id)
			s.receiving = r
			s.incoming[r.id] = r
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()

		if previous.term > r.term {
			return fmt.Errorf("a leader in term %d is already sending a snapshot; this snapshot is from term %d",
				previous.term, r.term)
		}

		// The sender of the previous snapshot has given up, or is no longer the leader.
		previous.cancel()
		select {
		case <-previous.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// finish ends the transfer, so that another snapshot can be received. It removes the snapshot's files, unless Raft has
// taken them over.
func (r *snapshotReceiver) finish() error {
	r.cancel()
	defer close(r.done)

	s := r.store
	s.mu.Lock()
	isHandedToRaft := r.isHandedToRaft
	if !isHandedToRaft {
		delete(s.incoming, r.id)
	}
	s.mu.Unlock()

	// Remove the files without holding mu. No other transfer can begin until receiving is unset.
	var err error
	if !isHandedToRaft {
		err = errors.Join(s.disk.remove(r.dir()+"."+pointerName), s.removeStateCopy(r.dir()))
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.receiving = nil
	return err
}

func (r *snapshotReceiver) dir() string { return r.store.path(incomingPrefix + r.id) }

// storeAndVerify unpacks the snapshot stream into the receiver's directory, and verifies the state in it. When it
// returns nil, the snapshot is complete, durable and verified, and has a pointer file with its Raft metadata.
func (r *snapshotReceiver) storeAndVerify(ctx context.Context, body io.Reader) error {
	store := r.store
	dir := r.dir()
	if err := store.disk.mkdir(dir); err != nil {
		return err
	}

	free, err := store.freeSpace(dir)
	if err != nil {
		return err
	}

	counted := readerFunc(func(b []byte) (int, error) {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		n, err := body.Read(b)
		r.receivedBytes.Add(int64(n))
		r.logProgressIfDue()
		return n, err
	})
	claimed, err := unpack(counted, dir, store.disk, free.Bytes-diskReserveBytes)
	if err != nil {
		return err
	}

	if err := store.checkAttachments(dir); err != nil {
		return err
	}

	applied, err := store.verify(ctx, dir, func(stage string, done, total int64) {
		r.verifyProgress.Store(new(fmt.Sprintf("%s, %d of %d", stage, done, total)))
		r.logProgressIfDue()
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errSnapshotInvalid, err)
	}

	// The stream's header claims a minimum applied index. A state that is older would stop this voter once it is
	// installed.
	if applied < claimed {
		return fmt.Errorf("%w: snapshot claims index %d but has index %d", errSnapshotStream, claimed, applied)
	}
	return r.writePointer(claimed)
}

// writePointer makes the verified snapshot durable, and writes its pointer file, which has its Raft metadata, next to
// its directory.
func (r *snapshotReceiver) writePointer(applied uint64) error {
	dir := r.dir()

	// The verification may have changed the store's files.
	if err := r.store.disk.syncDir(dir); err != nil {
		return err
	}

	size, err := dirSize(dir)
	if err != nil {
		return err
	}

	// A valid pointer never claims more than the snapshot's index, even if the state is newer.
	r.pointer.Applied = min(applied, r.pointer.Index)
	r.pointer.StateBytes = size
	return r.store.disk.writePointer(dir+"."+pointerName, &r.pointer)
}

// logProgressIfDue logs the progress, at most once per receiveLogInterval.
func (r *snapshotReceiver) logProgressIfDue() {
	if time.Since(r.loggedAt) > receiveLogInterval {
		r.loggedAt = time.Now()
		r.logger.Info(r.String())
	}
}

// String describes the progress for operators.
func (r *snapshotReceiver) String() string {
	elapsed := time.Since(r.startedAt).Round(time.Second)
	if progress := r.verifyProgress.Load(); progress != nil {
		return fmt.Sprintf("verifying a snapshot of %d MiB (%s), for %v", r.totalBytes>>20, *progress, elapsed)
	}
	return fmt.Sprintf("receiving a snapshot, %d of %d MiB, for %v",
		r.receivedBytes.Load()>>20, r.totalBytes>>20, elapsed)
}

// receiveProgress describes the snapshot that is being received, or returns "".
func (s *snapshotStore) receiveProgress() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.receiving == nil {
		return ""
	}
	return s.receiving.String()
}

// markHandedToRaft records that Raft will install the received snapshot with this ID, so that [snapshotReceiver.finish]
// does not remove it.
func (s *snapshotStore) markHandedToRaft(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.incoming[name]
	if !ok {
		return fmt.Errorf("received snapshot %q not found", truncateForLog([]byte(name)))
	}
	r.isHandedToRaft = true
	return nil
}
