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

func (f *Follower) follow(ctx context.Context, p peer.ID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	s, err := f.send(ctx, p, f.request())
	if err != nil {
		return leaveReason(err)
	}

	votes := f.votes(p)
	f.set(func(st *FollowerStatus) {
		st.Peer = p
		st.Votes = votes
	})
	f.lacking = lack{}
	f.document = incoming{}
	f.awaitingSince = time.Time{}
	f.certifiedSize = 0
	if f.began.IsZero() {
		f.began = time.Now()
	}
	return f.take(ctx, p, s, votes)
}

// send opens a stream and sends a request. The stream is reset when ctx ends.
func (f *Follower) send(ctx context.Context, p peer.ID, request *requestBody) (Stream, error) {
	opening, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	s, err := f.cfg.open(opening, p)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = s.Reset() })
	return s, writeRequest(s, request)
}

// leaveReason says why a peer is left after an error of its stream.
func leaveReason(err error) *fault {
	switch err := p2p.StreamError(context.Background(), err); {
	case errors.Is(err, ErrMalformed), errors.Is(err, p2p.ErrFrameMalformed), errors.Is(err, p2p.ErrFrameTooLong),
		errors.Is(err, p2p.ErrFrameVersion):
		return &fault{reason: leftMalformed, err: err}
	case errors.Is(err, p2p.ErrCallRefused), errors.Is(err, p2p.ErrBusy):
		return &fault{reason: leftRefused, err: err}
	default:
		return &fault{reason: leftNetwork, err: err}
	}
}

func (f *Follower) request() *requestBody {
	b := &requestBody{Region: f.cfg.Region, From: f.at.size, SealsFrom: max(f.at.size, f.at.sealedSize+1)}
	b.PrefersSnapshot = f.prefersSnapshot()
	b.Sparse = f.cfg.OnCertificate != nil
	if digest, ok := f.cfg.Replica.OwnDocumentDigest(); ok {
		b.Holds = digest[:]
	}
	if f.cfg.once {
		b.EntriesMax = merkle.SizeMax // the stream ends when there is no more
	}
	return b
}

// take applies the frames that arrive. While a goroutine applies one, this one reads the next and verifies its
// signatures. No goroutine waits between frames.
func (f *Follower) take(ctx context.Context, from peer.ID, stream Stream, votes bool) error {
	in := &frameReader{stream: stream, verify: !votes, open: f.cfg.OpenEntries, frames: f.cfg.Frames}
	in.watchdog = startWatchdog(stream)
	defer in.watchdog.stop()
	f.reader.Store(in)

	taken := make(chan error, 1) // result of the previous frame
	taken <- nil
	var peerSize int64 // size of the peer's ledger according to its last frame
	for first := true; ; first = false {
		var next *arrival
		panicked := f.guarded(func() error {
			next = in.next()
			return nil
		})
		if err := cmp.Or(panicked, <-taken); err != nil {
			return err
		}
		if next.err != nil {
			if f.cfg.once && !first && errors.Is(next.err, io.EOF) && f.at.size == peerSize {
				return errCaughtUp
			}
			return next.err
		}

		if votes && !f.votes(from) {
			return &fault{reason: leftRefused, err: errors.New("the peer is no longer a voter")}
		}

		peerSize = next.frame.Size
		in.applying.Store(true)
		apply := func() {
			err := f.guarded(func() error { return f.takeOne(ctx, from, next, first) })
			in.applying.Store(false)
			if err != nil {
				_ = stream.Reset() // no other frame is wanted
			}
			taken <- err
		}

		// A read replica that keeps up with a voter has no signatures to verify and no frame to parse meanwhile, so a
		// goroutine would gain nothing.
		isUpToDate := f.at.size+int64(len(next.frame.Entries)) >= peerSize
		if votes && isUpToDate {
			apply()
			continue
		}

		go func() {
			periodic.GrowStack()
			apply()
		}()
	}
}

func (f *Follower) takeOne(ctx context.Context, p peer.ID, a *arrival, first bool) error {
	if first {
		f.logFollowing(p, a.frame)
		if err := f.checkRoot(a.frame); err != nil {
			return err
		}
	} else if len(a.frame.Root) > 0 {
		return outOfOrder("unsolicited root")
	}

	if err := f.applyWhenDue(ctx, p, a); err != nil {
		return err
	}
	if a.frame.Kind == frameSeal && a.frame.Size == f.at.size {
		f.abandonSync()
	}
	if f.cfg.afterFrame != nil {
		if err := f.cfg.afterFrame(f.at.sealedSize); err != nil {
			return fmt.Errorf("%w: %w", ErrReplica, err)
		}
	}

	if f.cfg.once && a.frame.Kind == frameHeartbeat {
		return errCaughtUp
	}
	return nil
}

// applyWhenDue applies a frame. It waits if entries are a little early.
func (f *Follower) applyWhenDue(ctx context.Context, p peer.ID, arrived *arrival) error {
	for {
		advanced, err := f.apply(arrived)
		if advanced {
			f.cfg.OnAdvance(f.at.size, arrived.frame.Kind == frameSeal)
		}
		if advanced || err == nil {
			f.history.served(p, advanced)
			f.updateStatus(arrived.frame, arrived.received, advanced)
		}

		e, isEarly := errors.AsType[*early](err)
		if err != nil && !isEarly {
			return err
		}
		if err := f.checkSigned(arrived.frame.Kind == frameDocument); err != nil {
			return err
		}
		if !isEarly {
			return f.checkExpected()
		}

		wait := f.waitEarly(e)
		if wait > earlyHereMax {
			return err
		}
		if err := periodic.Sleep(ctx, wait); err != nil {
			return err
		}
		arrived = arrived.rest(f.at.size)
	}
}

func (f *Follower) logFollowing(p peer.ID, fr *frame) {
	level := slog.LevelInfo
	if f.history.failing(p) || fr.Code == refusedPruned {
		level = slog.LevelDebug
	}
	f.cfg.Logger.Log(context.Background(), level, "following", "peer", p, "size", f.at.size, "peer_size", fr.Size)
}

// apply applies a frame. It reports whether the replica advanced, even if it also returns an error.
func (f *Follower) apply(a *arrival) (advanced bool, err error) {
	fr := a.frame
	if err := f.expectDocument(fr); err != nil {
		return false, err
	}

	switch fr.Kind {
	case frameDocument:
		return false, f.takeDocument(fr)
	case frameEntries:
		return f.applyEntries(a)
	case frameSeal:
		return f.applySeal(fr.Seal)
	case frameCertificate:
		return false, f.takeCertificate(fr.Certificate)
	case frameHeartbeat:
		return false, f.heartbeat(fr)
	case frameRefusal:
		return false, f.refused(fr)
	default:
		return false, outOfOrder("unsolicited frame of kind %d", fr.Kind)
	}
}

func outOfOrder(format string, args ...any) error {
	return &fault{reason: leftOrder, err: fmt.Errorf(format, args...)}
}

const emptyAfter = 2 * time.Second // maximum age of a peer without a ledger

// heartbeat returns an error if the peer's knowledge of its region is too old, and there is another peer to try.
func (f *Follower) heartbeat(fr *frame) error {
	// A server sends heartbeats only after everything else.
	if fr.Size != f.at.size {
		return outOfOrder("heartbeat with %d entries, of which %d were sent", fr.Size, f.at.size)
	}

	age := time.Duration(fr.AgeMillis) * time.Millisecond
	knowsNothing := f.at.size == 0 || age == ageUnknown
	if knowsNothing && f.cfg.Foreign && time.Since(f.began) < emptyAfter {
		// The region may be starting, and then its other voters know no more.
		return nil
	}

	most := staleAfter
	if f.at.size == 0 {
		// If read replicas start together while their voters are busy, they may follow each other in a circle.
		most = min(most, emptyAfter)
	}

	switch {
	case f.cfg.once || age <= most || len(f.peers()) < 2:
		return nil
	case age == ageUnknown:
		return &fault{reason: leftStale, err: errors.New("the peer has lost contact with its region's leader")}
	}

	return &fault{reason: leftStale, err: fmt.Errorf("the peer has received nothing from its region for %v", age)}
}

// refused returns the reason to leave a peer that has sent a refusal.
func (f *Follower) refused(fr *frame) error {
	if fr.Code == refusedPruned {
		return &fault{reason: leftPruned, err: &prunedError{fr.First}}
	}

	no := &refusal{fr.Code, fr.Detail}
	if fr.Code == refusedBeyond {
		// A forged ledger can be longer than the true one, so a peer with fewer entries may be right.
		if c := f.contradicted(); c != nil && fr.Size >= c.Size {
			return &fault{
				reason: leftFork,
				err: fmt.Errorf("this mirror contradicts the signed checkpoint of size %d, "+
					"and the peer has a shorter ledger: %w", c.Size, no),
				claim: forkClaim(),
			}
		}
		return &fault{
			reason: leftBehind,
			err: fmt.Errorf("the peer has %d entries and %d checkpoints, but this node has %d and %d: %w",
				fr.Size, fr.Seals, f.at.size, f.at.seals, no),
		}
	}

	return &fault{reason: leftRefused, err: no}
}

func (f *Follower) applyEntries(a *arrival) (advanced bool, err error) {
	fr := a.frame
	if fr.First != f.at.size {
		return false, outOfOrder("got entries starting at %d, expected entry %d", fr.First, f.at.size)
	}

	good, why := f.judge(a)
	if good > 0 {
		if advanced, err := f.applyBatch(a.parsed[:good], fr.Entries[:good]); err != nil {
			return advanced, err
		}
	}

	return good > 0, why
}

// judge returns how many entries can be applied according to their format, signatures and, in a foreign ledger, times.
// The error describes the next one.
func (f *Follower) judge(a *arrival) (good int, why error) {
	good = a.good
	why = a.flaw
	if f.cfg.Foreign {
		if n, err := f.times(a.parsed[:good], a.frame); err != nil {
			good = n
			why = err
		}
	}

	var e *early
	switch {
	case why == nil:
		return good, nil
	case errors.As(why, &e):
		return good, &fault{reason: leftEarly, err: why}
	default:
		return good, f.refuse(f.at.size+int64(good), a.frame.Entries[good], why)
	}
}

// applyBatch applies entries together. If one is refused, it applies those before it.
func (f *Follower) applyBatch(parsed []*entry.Entry, entries [][]byte) (advanced bool, err error) {
	err = f.cfg.Replica.ApplyParsed(parsed, entries)
	if err == nil {
		return true, f.advancePosition(parsed, entries)
	}
	if err := f.alive(); err != nil {
		return false, err
	}

	for i, e := range entries {
		if err := f.cfg.Replica.ApplyParsed(parsed[i:i+1], entries[i:i+1]); err != nil {
			index := f.at.size
			if err := f.alive(); err != nil {
				return i > 0, err
			}
			return i > 0, f.refuse(index, e, err)
		}
		if err := f.advancePosition(parsed[i:i+1], entries[i:i+1]); err != nil {
			return true, err
		}
	}

	// They were refused together but not one by one, so the store is unreliable.
	return true, fmt.Errorf("%w: entries from %d onward: %w", ErrReplica, f.at.size-int64(len(entries)), err)
}

// refuse returns the error for a refused entry: the peer's fault, or [ErrReplica] if the replica's store failed.
func (f *Follower) refuse(index int64, data []byte, err error) error {
	e, parseErr := entry.Parse(data)
	if parseErr == nil && e.Kind != entry.KindGenesis && !causedByEntry(err) {
		return fmt.Errorf("%w: entry %d: %w", ErrReplica, index, err)
	}
	return &fault{
		reason: leftEntry, err: fmt.Errorf("entry %d rejected: %w", index, err), code: codeOf(err, e),
		claim: newClaim("entry "+strconv.FormatInt(index, 10), data),
	}
}

// causedByEntry reports whether an error comes from the content of an entry, and not from the replica's store.
func causedByEntry(err error) bool {
	invalid := errors.Is(err, errSignature) || errors.Is(err, errTimeBack) || errors.Is(err, documents.ErrUntrusted)
	return invalid || errors.Is(err, fsm.ErrDiverged) || fsm.IsVersionUnknown(err)
}

// alive checks whether the replica can still commit. Its errors don't always distinguish a wrong entry from a broken
// disk.
func (f *Follower) alive() error {
	if err := f.cfg.Replica.ApplyParsed(nil, nil); err != nil {
		return fmt.Errorf("%w: %w", ErrReplica, err)
	}
	return nil
}

// advancePosition records that the replica has applied at least one entry. Entries change no seal, so it needs no view.
func (f *Follower) advancePosition(parsed []*entry.Entry, entries [][]byte) error {
	f.metrics.count.Add(float64(len(entries)))
	f.metrics.bytes.Add(float64(entryBytes(entries)))

	size := f.at.size + int64(len(entries))
	f.at.size = f.cfg.Replica.Size()
	f.at.timeMillis = parsed[len(parsed)-1].TimeMillis
	if f.at.size != size {
		return fmt.Errorf("%w: got %d entries, want %d: another process is writing to it",
			ErrReplica, f.at.size, size)
	}
	return nil
}

func (f *Follower) applySeal(w *wireSeal) (advanced bool, err error) {
	if w.Size != f.at.size || w.Size <= f.at.sealedSize {
		return false, outOfOrder("checkpoint %d of size %d received at %d entries, with the last checkpoint at %d",
			w.Number, w.Size, f.at.size, f.at.sealedSize)
	}

	s := w.seal()
	s.Number = f.at.seals
	if err := f.cfg.Replica.ApplySeal(s); err != nil {
		if err := f.alive(); err != nil {
			return false, err
		}
		if !errors.Is(err, fsm.ErrDiverged) {
			return false, fmt.Errorf("%w: checkpoint %d: %w", ErrReplica, s.Number, err)
		}
		return false, &fault{
			reason: leftEntry, err: fmt.Errorf("checkpoint %d rejected: %w", s.Number, err), code: RefusedSeal,
			claim: newClaim("seal "+strconv.FormatInt(s.Number, 10), s.Body()),
		}
	}

	f.metrics.seals.Inc()
	if err := f.readPosition(); err != nil {
		return true, err
	}

	f.cfg.OnExecuted(s) // the replica has computed the same seal
	return true, nil
}
