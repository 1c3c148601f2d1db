package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// followPeer opens a stream to p and applies the ledger entries in its frames to the replica, until the stream fails or
// ctx ends. The error says why it ended and is never nil. It is a [*peerFault] if the peer or the connection is to
// blame.
func (f *Follower) followPeer(ctx context.Context, p peer.ID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stream, err := f.sendRequest(ctx, p, f.newRequest())
	if err != nil {
		return classifyStreamError(err)
	}

	isVoter := f.isTrustedVoter(p)
	f.setStatus(func(st *FollowerStatus) {
		st.Peer = p
		st.PeerIsVoter = isVoter
	})

	// Reset the per-stream state, so that this peer is not blamed for what the previous one sent or withheld.
	f.lagging = progressMark{}
	f.document = incomingDocument{}
	f.checkpointOwedSince = time.Time{}
	f.certifiedSize = 0
	if f.firstStreamAt.IsZero() {
		f.firstStreamAt = time.Now()
	}
	return f.consumeStream(ctx, p, stream, isVoter)
}

// sendRequest opens a stream to p and writes request to it. The stream is reset when ctx ends, so the caller must
// cancel ctx when it is done.
func (f *Follower) sendRequest(ctx context.Context, p peer.ID, request *requestBody) (Stream, error) {
	openCtx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	stream, err := f.cfg.openStream(openCtx, p)
	if err != nil {
		return nil, err
	}

	if f.cfg.OnReceive != nil {
		stream = &reportingStream{Stream: stream, onReceive: func() { f.cfg.OnReceive(p) }}
	}

	// Reads and writes ignore the context, so only a reset unblocks them.
	context.AfterFunc(ctx, func() { _ = stream.Reset() })
	return stream, writeRequest(stream, request)
}

// reportingStream calls onReceive whenever bytes arrive, even in the middle of a frame.
type reportingStream struct {
	Stream
	onReceive func()
}

func (s *reportingStream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	if n > 0 {
		s.onReceive()
	}
	return n, err
}

// classifyStreamError converts an error from opening or reading a stream into a fault of the peer.
func classifyStreamError(err error) *peerFault {
	switch err := p2p.StreamError(context.Background(), err); {
	case errors.Is(err, ErrMalformed), errors.Is(err, p2p.ErrFrameMalformed), errors.Is(err, p2p.ErrFrameTooLong),
		errors.Is(err, p2p.ErrFrameVersion):
		return &peerFault{reason: reasonMalformed, err: err}
	case errors.Is(err, p2p.ErrCallRefused), errors.Is(err, p2p.ErrBusy):
		return &peerFault{reason: reasonRefused, err: err}
	default:
		return &peerFault{reason: reasonNetwork, err: err}
	}
}

// newRequest returns the request for all entries and checkpoints that the replica lacks.
func (f *Follower) newRequest() *requestBody {
	req := &requestBody{Region: f.cfg.Region, From: f.pos.size, CheckpointsFrom: max(f.pos.size, f.pos.sealedSize+1)}
	req.PrefersSnapshot = f.prefersSnapshot()

	// A sparse stream omits checkpoints that follow each other closely, and carries certificates.
	req.Sparse = f.cfg.OnCertificate != nil
	if digest, ok := f.cfg.Replica.OwnDocumentDigest(); ok {
		req.DocumentDigest = digest[:] // the server need not send this federation document
	}
	if f.cfg.singlePass {
		req.EntriesMax = merkle.SizeMax // the stream ends when there is no more
	}
	return req
}

// consumeStream reads and applies the frames of a stream until one of them fails, and returns that error. isVoter says
// that the peer is a trusted voter, whose entries need no signature checks.
//
// It is a two-stage pipeline: while a short-lived goroutine applies one frame, the calling goroutine reads the next one
// and verifies its signatures. An idle stream therefore needs only one goroutine.
func (f *Follower) consumeStream(ctx context.Context, from peer.ID, stream Stream, isVoter bool) error {
	reader := &frameReader{stream: stream, verify: !isVoter, parse: f.cfg.ParseEntries, frames: f.cfg.Frames}
	reader.cpu = f.cfg.cpu
	reader.watchdog = startWatchdog(stream)
	defer reader.watchdog.stop()
	f.reader.Store(reader) // lets Mirror.checkSilence interrupt the stream

	applyResult := make(chan error, 1) // result of the previous frame
	applyResult <- nil

	var peerSize int64 // size of the peer's ledger according to its last frame
	for first := true; ; first = false {
		var next *receivedFrame
		panicErr := f.catchForeignPanic(func() error {
			next = reader.readAndParse()
			return nil
		})

		// Wait until the previous frame is applied. Its error takes precedence over a read error, because a failed
		// apply resets the stream. From here on, no other goroutine changes f.pos.
		if err := cmp.Or(panicErr, <-applyResult); err != nil {
			return err
		}
		if next.err != nil {
			// In a single pass, which only catches up and then ends, the server closes the stream once it has sent
			// everything.
			if f.cfg.singlePass && !first && errors.Is(next.err, io.EOF) && f.pos.size == peerSize {
				return errCaughtUp
			}
			return next.err
		}

		if err := f.checkMayContinue(from, isVoter); err != nil {
			return err
		}

		peerSize = next.frame.Size
		reader.applying.Store(true)
		apply := func() {
			err := f.catchForeignPanic(func() error { return f.handleFrame(ctx, from, next, first) })
			reader.applying.Store(false)
			if err != nil {
				_ = stream.Reset() // unblocks the read of the next frame
			}
			applyResult <- err
		}

		// A read replica that keeps up with a voter has no signatures to verify and no frame to parse meanwhile, so a
		// goroutine would gain nothing.
		isUpToDate := f.pos.size+int64(len(next.frame.Entries)) >= peerSize
		if isVoter && isUpToDate {
			apply()
			continue
		}

		go func() {
			periodic.GrowStack() // once, instead of repeatedly during the apply
			apply()
		}()
	}
}

// handleFrame applies one frame from p, and does the work that follows each frame. first is true for the first frame of
// a stream, which must prove by its root that the peer's ledger extends the replica's. If the follower only catches up
// once ([Config.singlePass]), handleFrame returns errCaughtUp once the peer has nothing more to send.
func (f *Follower) handleFrame(ctx context.Context, p peer.ID, received *receivedFrame, first bool) error {
	if first {
		f.logFollowing(p, received.frame)
		if err := f.checkRoot(received.frame); err != nil {
			return err
		}
	} else if len(received.frame.Root) > 0 {
		return outOfOrder("unsolicited root")
	}

	if err := f.applyWhenDue(ctx, p, received); err != nil {
		return err
	}

	// The replica has caught up by replaying entries, so a partly imported snapshot may no longer be needed.
	if received.frame.Kind == frameCheckpoint && received.frame.Size == f.pos.size {
		f.abandonObsoleteSync()
	}
	if f.cfg.afterFrame != nil {
		if err := f.cfg.afterFrame(f.pos.sealedSize); err != nil {
			return fmt.Errorf("%w: %w", ErrReplica, err)
		}
	}

	// A server sends a heartbeat only after everything else.
	if f.cfg.singlePass && received.frame.Kind == frameHeartbeat {
		return errCaughtUp
	}

	// Frames are read outside of turns, so another region could keep a core busy with heartbeats.
	isIdle := received.frame.Kind != frameEntries && received.frame.Kind != frameCheckpoint
	if f.cfg.Foreign && isIdle {
		return f.idleFrames.Wait(ctx)
	}
	return nil
}

// applyWhenDue applies a frame from p, updates the status, and checks that the peer is making progress. If an entry's
// timestamp is slightly too far in the future, it waits and then applies the rest of the frame.
func (f *Follower) applyWhenDue(ctx context.Context, p peer.ID, received *receivedFrame) error {
	for {
		var advanced bool
		err := f.cfg.cpu.run(func() (err error) {
			advanced, err = f.applyFrame(received)
			return err
		})
		if advanced {
			f.cfg.OnAdvance(f.pos.size, received.frame.Kind == frameCheckpoint)
		}
		if advanced || err == nil {
			f.history.recordSuccess(p, advanced)
			f.updateStatus(received.frame, received.arrivedAt, advanced)
		}

		earlyErr, isEarly := errors.AsType[*earlyEntryError](err)
		if err != nil && !isEarly {
			return err
		}

		// Leave a peer that is too slow to deliver a checkpoint that its region has signed.
		if err := f.checkSignedCheckpoints(received.frame.Kind == frameDocument); err != nil {
			return err
		}
		if !isEarly {
			return f.checkProgress()
		}

		wait := f.recordEarlyEntry(earlyErr)

		// Do not keep the stream open for a long wait, because the server's write would time out. The peer is asked
		// again later.
		if wait > earlyStreamWaitMax {
			return err
		}
		if err := periodic.Sleep(ctx, wait); err != nil {
			return err
		}
		received = received.remainder(f.pos.size)
	}
}

// logFollowing logs the first frame of a stream. It uses the debug level if the peer failed last time or has pruned,
// because such streams are opened repeatedly.
func (f *Follower) logFollowing(p peer.ID, fr *frame) {
	level := slog.LevelInfo
	if f.history.isFailing(p) || fr.Code == refusedPruned {
		level = slog.LevelDebug
	}
	f.cfg.Logger.Log(context.Background(), level, "following", "peer", p, "size", f.pos.size, "peer_size", fr.Size)
}

// applyFrame dispatches a frame by its kind. It reports whether the replica gained an entry or a checkpoint, which is
// possible even if it also returns an error.
func (f *Follower) applyFrame(received *receivedFrame) (advanced bool, err error) {
	fr := received.frame
	if err := f.checkDocumentSequence(fr); err != nil {
		return false, err
	}

	switch fr.Kind {
	case frameDocument:
		return false, f.receiveDocumentPart(fr)
	case frameEntries:
		return f.applyEntries(received)
	case frameCheckpoint:
		return f.applyCheckpoint(fr.Checkpoint)
	case frameCertificate:
		return false, f.receiveCertificate(fr.Certificate)
	case frameHeartbeat:
		return false, f.checkHeartbeat(fr)
	case frameRefusal:
		return false, f.faultForRefusal(fr)
	default:
		return false, outOfOrder("unsolicited frame of kind %d", fr.Kind)
	}
}

// outOfOrder returns the fault for a well-formed frame that the protocol does not allow at this point of the stream.
func outOfOrder(format string, args ...any) error {
	return &peerFault{reason: reasonOrder, err: fmt.Errorf(format, args...)}
}

const emptyPeerAgeMax = 2 * time.Second // maximum age of a peer without a ledger

// checkHeartbeat returns a fault if the peer's copy of the ledger is stale and there is another peer to try, or if the
// heartbeat arrived before all entries that it announces. The age in a heartbeat is the time since the peer was last
// known to be up to date with its region.
func (f *Follower) checkHeartbeat(fr *frame) error {
	// A server sends heartbeats only after everything else.
	if fr.Size != f.pos.size {
		return outOfOrder("heartbeat with %d entries, of which %d were sent", fr.Size, f.pos.size)
	}

	age := time.Duration(fr.AgeMillis) * time.Millisecond
	knowsNothing := f.pos.size == 0 || age == ageUnknown

	// Another region that is just starting has no ledger or no leader yet. Its other voters know no more, so leaving
	// them all would only add a backoff.
	if knowsNothing && f.cfg.Foreign && time.Since(f.firstStreamAt) < emptyPeerAgeMax {
		return nil
	}

	ageMax := staleAfter
	if f.pos.size == 0 {
		// Read replicas that start together while their voters are busy may follow each other in a cycle. A short
		// limit breaks it.
		ageMax = min(ageMax, emptyPeerAgeMax)
	}

	switch {
	case f.cfg.singlePass || age <= ageMax || len(f.peers()) < 2:
		return nil
	case age == ageUnknown:
		return &peerFault{reason: reasonStale, err: errors.New("the peer has lost contact with its region's leader")}
	}

	return &peerFault{reason: reasonStale, err: fmt.Errorf("the peer has received nothing from its region for %v", age)}
}

// faultForRefusal converts a refusal frame, with which the server ends a stream, into the fault for which the peer is
// left.
func (f *Follower) faultForRefusal(fr *frame) error {
	if fr.Code == refusedPruned {
		return &peerFault{reason: reasonPruned, err: &prunedError{fr.First}}
	}

	refusal := &refusalError{fr.Code, fr.Detail}
	if fr.Code == refusedBeyond {
		// The peer has fewer entries than this replica. Usually it lags, but a forged ledger can be longer than the
		// real one. If the replica contradicts a checkpoint that the region has signed, the peer may be right, so count
		// it among the peers that claim a fork.
		if signed := f.contradictedCheckpoint(); signed != nil && fr.Size >= signed.Size {
			return &peerFault{
				reason: reasonFork,
				err: fmt.Errorf("this mirror contradicts the signed checkpoint of size %d, "+
					"and the peer has a shorter ledger: %w", signed.Size, refusal),
				claim: forkClaim(),
			}
		}
		return &peerFault{
			reason: reasonBehind,
			err: fmt.Errorf("the peer has %d entries and %d checkpoints, but this node has %d and %d: %w",
				fr.Size, fr.CheckpointCount, f.pos.size, f.pos.checkpoints, refusal),
		}
	}

	return &peerFault{reason: reasonRefused, err: refusal}
}

// applyEntries applies the entries of a frame up to the first invalid one, and returns the error for that one. It
// reports whether it applied any.
func (f *Follower) applyEntries(received *receivedFrame) (advanced bool, err error) {
	fr := received.frame
	if fr.First != f.pos.size {
		return false, outOfOrder("got entries starting at %d, expected entry %d", fr.First, f.pos.size)
	}

	valid, verifyErr := f.verifyEntries(received)
	if valid > 0 {
		if advanced, err := f.applyBatch(received.parsed[:valid], fr.Entries[:valid]); err != nil {
			return advanced, err
		}
	}

	return valid > 0, verifyErr
}

// verifyEntries returns how many leading entries of a frame have a valid format, valid signatures and, in another
// region's ledger, valid timestamps. The frame reader has already checked the first two. If an entry is invalid or too
// far ahead of this node's clock, invalidErr says why.
func (f *Follower) verifyEntries(received *receivedFrame) (valid int, invalidErr error) {
	valid = received.valid
	invalidErr = received.invalidErr
	if f.cfg.Foreign {
		if n, err := f.checkLogTimes(received.parsed[:valid], received.frame); err != nil {
			valid = n
			invalidErr = err
		}
	}

	var earlyErr *earlyEntryError
	switch {
	case invalidErr == nil:
		return valid, nil
	case errors.As(invalidErr, &earlyErr):
		return valid, &peerFault{reason: reasonEarly, err: invalidErr}
	default:
		return valid, f.rejectEntry(f.pos.size+int64(valid), received.frame.Entries[valid], invalidErr)
	}
}

// applyBatch applies entries in one commit. If the replica rejects the batch, it applies them one by one, to keep the
// valid ones and to identify the invalid one. It reports whether it applied any.
func (f *Follower) applyBatch(parsed []*entry.Entry, entries [][]byte) (advanced bool, err error) {
	err = f.cfg.Replica.ApplyParsed(parsed, entries)
	if err == nil {
		return true, f.advancePosition(parsed, entries)
	}
	if errors.Is(err, context.Canceled) {
		return false, err // the mirror is being closed
	}
	if err := f.checkReplicaHealth(); err != nil {
		return false, err
	}

	// The store works, so look for the entry that was rejected.
	for i, e := range entries {
		if err := f.cfg.Replica.ApplyParsed(parsed[i:i+1], entries[i:i+1]); err != nil {
			index := f.pos.size
			if err := f.checkReplicaHealth(); err != nil {
				return i > 0, err
			}
			return i > 0, f.rejectEntry(index, e, err)
		}
		if err := f.advancePosition(parsed[i:i+1], entries[i:i+1]); err != nil {
			return true, err
		}
	}

	// The same entries failed as a batch but succeeded one by one, so the store is unreliable.
	return true, fmt.Errorf("%w: entries from %d onward: %w", ErrReplica, f.pos.size-int64(len(entries)), err)
}

// rejectEntry classifies err, the error for the entry at index whose encoding is data. It returns [ErrReplica] if the
// replica's store failed, and otherwise a fault with a claim: a digest of the entry, by which the follower counts the
// peers that sent the same one.
func (f *Follower) rejectEntry(index int64, data []byte, err error) error {
	e, parseErr := entry.Parse(data)

	// A storage error must not count against the peer, or a full disk would look like a divergence. An unparsable entry
	// and a rejected genesis entry, the first of a ledger, always count against it.
	if parseErr == nil && e.Kind != entry.KindGenesis && !isCausedByEntry(err) {
		return fmt.Errorf("%w: entry %d: %w", ErrReplica, index, err)
	}
	return &peerFault{
		reason: reasonEntry, err: fmt.Errorf("entry %d rejected: %w", index, err), code: refusalCodeOf(err, e),
		claim: newClaim("entry "+strconv.FormatInt(index, 10), data),
	}
}

// isCausedByEntry reports whether an error comes from the content of an entry, and not from the replica's store.
func isCausedByEntry(err error) bool {
	invalid := errors.Is(err, errSignature) || errors.Is(err, errTimeWentBack) || errors.Is(err, documents.ErrUntrusted)
	return invalid || errors.Is(err, fsm.ErrDiverged) || fsm.IsVersionUnknown(err)
}

// checkReplicaHealth returns [ErrReplica] if the replica cannot even apply an empty batch. It is called after a failed
// apply, because the replica's errors don't always distinguish an invalid entry from a broken disk.
func (f *Follower) checkReplicaHealth() error {
	if err := f.cfg.Replica.ApplyParsed(nil, nil); err != nil {
		return fmt.Errorf("%w: %w", ErrReplica, err)
	}
	return nil
}

// advancePosition updates the position and the metrics after the replica has applied a non-empty batch of entries.
// Unlike [Follower.readPosition], it does not read the store, because the rest of the position describes the last
// checkpoint, which entries don't change.
func (f *Follower) advancePosition(parsed []*entry.Entry, entries [][]byte) error {
	f.metrics.entries.Add(float64(len(entries)))
	f.metrics.bytes.Add(float64(entryBytes(entries)))

	size := f.pos.size + int64(len(entries))
	f.pos.size = f.cfg.Replica.Size()
	f.pos.timeMillis = parsed[len(parsed)-1].TimeMillis
	if f.pos.size != size {
		return fmt.Errorf("%w: got %d entries, want %d: another process is writing to it",
			ErrReplica, f.pos.size, size)
	}
	return nil
}

// applyCheckpoint checks an unsigned checkpoint from the peer. The replica computes its own, and records it if they
// match. Otherwise, applyCheckpoint returns a fault with a claim, a digest by which the follower counts the peers that
// sent the same checkpoint.
func (f *Follower) applyCheckpoint(w *wireCheckpoint) (advanced bool, err error) {
	if w.Size != f.pos.size || w.Size <= f.pos.sealedSize {
		return false, outOfOrder("checkpoint %d of size %d received at %d entries, with the last checkpoint at %d",
			w.Number, w.Size, f.pos.size, f.pos.sealedSize)
	}

	// Each replica numbers its own checkpoints, because it may have only some of the peer's.
	unsigned := w.decode()
	unsigned.Number = f.pos.checkpoints
	if err := f.cfg.Replica.ApplyCheckpoint(unsigned); err != nil {
		// Rule out a failure of the local store before the peer is blamed.
		if err := f.checkReplicaHealth(); err != nil {
			return false, err
		}
		if !errors.Is(err, fsm.ErrDiverged) {
			return false, fmt.Errorf("%w: checkpoint %d: %w", ErrReplica, unsigned.Number, err)
		}
		return false, &peerFault{
			reason: reasonEntry, err: fmt.Errorf("checkpoint %d rejected: %w", unsigned.Number, err),
			code:  RefusedCheckpoint,
			claim: newClaim("checkpoint "+strconv.FormatInt(unsigned.Number, 10), unsigned.Body()),
		}
	}

	f.metrics.checkpoints.Inc()
	if err := f.readPosition(); err != nil {
		return true, err
	}

	f.cfg.OnExecuted(unsigned) // the replica has computed the same checkpoint
	return true, nil
}
