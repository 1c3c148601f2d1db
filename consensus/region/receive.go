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

// snapshotReceiver receives a snapshot from another voter. It stores and verifies the snapshot outside of Raft. Raft
// would do that on its main goroutine, and this node could neither vote nor answer heartbeats until the end. Then
// Raft gets the request with the name of the stored snapshot as its body ([sink.Write]).
type snapshotReceiver struct {
	store   *snapshots
	id      string
	pointer pointer
	from    raft.ServerID
	term    uint64 // term of the sender
	total   int64  // bytes
	began   time.Time
	logger  *slog.Logger
	logged  time.Time

	cancel context.CancelFunc
	ended  chan struct{}
	taken  bool // Raft has taken the snapshot; under the store's mutex

	received atomic.Int64           // bytes
	checking atomic.Pointer[string] // progress of the verification; nil before it starts
}

const receiveLogInterval = 10 * time.Second

// receive stores and verifies a snapshot. It returns the name that Raft gets as the body. release must be called when
// Raft has responded.
func (s *snapshots) receive(
	ctx context.Context, from raft.ServerID, request *raft.InstallSnapshotRequest, body io.Reader,
) (name string, release func(), err error) {
	configuration, err := decodeConfiguration(request.Configuration)
	if err != nil {
		return "", nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	receiver := &snapshotReceiver{
		store:  s,
		from:   from,
		term:   request.Term,
		total:  request.Size,
		began:  time.Now(),
		logged: time.Now(),
		cancel: cancel,
		ended:  make(chan struct{}),
		pointer: pointer{
			Index:              request.LastLogIndex,
			Term:               request.LastLogTerm,
			Configuration:      configuration,
			ConfigurationIndex: request.ConfigurationIndex,
		},
	}
	if err := s.begin(ctx, receiver); err != nil {
		cancel()
		return "", nil, err
	}

	receiver.logger.Info("receiving a snapshot", "bytes", receiver.total, "index", receiver.pointer.Index)
	if err := receiver.run(ctx, body); err != nil {
		return "", nil, errors.Join(fmt.Errorf("receive snapshot %s: %w", receiver.id, err), receiver.end())
	}

	receiver.logger.Info("received and verified a snapshot", "took", time.Since(receiver.began))
	return receiver.id, func() {
		if err := receiver.end(); err != nil {
			receiver.logger.Warn("failed to remove an obsolete snapshot; it will be removed on the next start",
				"error", err)
		}
	}, nil
}

// begin makes r the only snapshot that is being received. It first cancels an earlier one of the same or a lower
// term, whose sender has given up or no longer leads.
func (s *snapshots) begin(ctx context.Context, r *snapshotReceiver) error {
	for {
		s.mu.Lock()
		before := s.receiving
		if before == nil {
			s.serial++
			r.id = fmt.Sprintf("%s-%d", snapshotID(&r.pointer), s.serial)
			r.logger = s.logger.With("from", string(r.from), "id", r.id)
			s.receiving = r
			s.incoming[r.id] = r
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()

		if before.term > r.term {
			return fmt.Errorf("a leader in term %d is already sending a snapshot; this snapshot is from term %d",
				before.term, r.term)
		}

		before.cancel()
		select {
		case <-before.ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// end allows another snapshot to be received. It removes this one unless Raft has taken it.
func (r *snapshotReceiver) end() error {
	r.cancel()
	defer close(r.ended)

	s := r.store
	s.mu.Lock()
	taken := r.taken
	if !taken {
		delete(s.incoming, r.id)
	}
	s.mu.Unlock()

	var err error
	if !taken {
		err = errors.Join(s.disk.remove(r.dir()+"."+pointerName), s.removeCopy(r.dir()))
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.receiving = nil
	return err
}

func (r *snapshotReceiver) dir() string { return r.store.path(incomingPrefix + r.id) }

// run stores the snapshot. When it returns nil, the snapshot is complete, durable and verified, and has a pointer
// file.
func (r *snapshotReceiver) run(ctx context.Context, body io.Reader) error {
	s := r.store
	dir := r.dir()
	if err := s.disk.mkdir(dir); err != nil {
		return err
	}

	free, err := s.space(dir)
	if err != nil {
		return err
	}

	counted := readerFunc(func(b []byte) (int, error) {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		n, err := body.Read(b)
		r.received.Add(int64(n))
		r.progress()
		return n, err
	})
	claimed, err := unpack(counted, dir, s.disk, free.Bytes-freeBytesKept)
	if err != nil {
		return err
	}

	applied, err := s.verify(ctx, dir, func(stage string, done, total int64) {
		r.checking.Store(new(fmt.Sprintf("%s, %d of %d", stage, done, total)))
		r.progress()
	})
	if err != nil {
		return fmt.Errorf("verify snapshot: %w", err)
	}
	if applied < claimed {
		return fmt.Errorf("%w: snapshot claims index %d but has index %d", errSnapshotStream, claimed, applied)
	}
	return r.point(claimed)
}

// point makes the verified snapshot durable and writes its pointer file.
func (r *snapshotReceiver) point(applied uint64) error {
	dir := r.dir()

	// The verification may have changed the store's files.
	if err := r.store.disk.sync(dir); err != nil {
		return err
	}

	size, err := sizeOf(dir)
	if err != nil {
		return err
	}

	r.pointer.Applied = min(applied, r.pointer.Index)
	r.pointer.StateBytes = size
	return r.store.disk.writePointer(dir+"."+pointerName, &r.pointer)
}

func (r *snapshotReceiver) progress() {
	if time.Since(r.logged) > receiveLogInterval {
		r.logged = time.Now()
		r.logger.Info(r.String())
	}
}

func (r *snapshotReceiver) String() string {
	since := time.Since(r.began).Round(time.Second)
	if what := r.checking.Load(); what != nil {
		return fmt.Sprintf("verifying a snapshot of %d MiB (%s), for %v", r.total>>20, *what, since)
	}
	return fmt.Sprintf("receiving a snapshot, %d of %d MiB, for %v", r.received.Load()>>20, r.total>>20, since)
}

// progress describes the snapshot that is being received, or returns "".
func (s *snapshots) progress() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.receiving == nil {
		return ""
	}
	return s.receiving.String()
}

func (s *snapshots) take(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.incoming[name]
	if !ok {
		return fmt.Errorf("received snapshot %q not found", printable([]byte(name)))
	}
	r.taken = true
	return nil
}
