package follow

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

var errSignature = errors.New("invalid envelope signature")

// receivedFrame is a received frame. It is parsed and verified while earlier frames are applied.
type receivedFrame struct {
	frame     *frame
	arrivedAt time.Time
	err       error // set if there is no frame; no other one follows

	parseResult
}

// parseResult is the result of [OpenEntries].
type parseResult struct {
	parsed     []*entry.Entry // entries up to the first invalid one
	valid      int            // how many of them passed all checks
	invalidErr error          // what is wrong with the next one; may be nil
}

// remainder returns the entries of a frame that the replica doesn't have yet.
func (r *receivedFrame) remainder(size int64) *receivedFrame {
	applied := size - r.frame.First

	// Other followers may share the frame, so change a duplicate.
	fr := *r.frame
	fr.Entries = r.frame.Entries[applied:]
	fr.First = size
	fr.Root = nil

	rest := *r
	rest.frame = &fr
	rest.parsed = r.parsed[applied:]
	rest.valid = r.valid - int(applied)
	return &rest
}

type frameReader struct {
	stream   Stream
	watchdog *watchdog // of stream
	verify   bool
	parse    OpenEntries
	frames   *FrameCache // may be nil

	waitingSince atomic.Int64 // when the pending call of Read began, in Unix nanoseconds; 0 if there is none
	applying     atomic.Bool
	interrupted  atomic.Bool
}

// Read implements [io.Reader].
func (r *frameReader) Read(b []byte) (int, error) {
	r.waitingSince.Store(time.Now().UnixNano())
	defer r.waitingSince.Store(0)
	return r.stream.Read(b)
}

// silentFor returns how long the reader has been waiting for the next byte. It is 0 while the last frame is being
// applied, because that may be the awaited one. Any goroutine may call it.
func (r *frameReader) silentFor() time.Duration {
	since := r.waitingSince.Load()
	if since == 0 || r.applying.Load() {
		return 0
	}
	return time.Since(time.Unix(0, since))
}

// interrupt ends the stream because of its silence. Any goroutine may call it.
func (r *frameReader) interrupt() {
	r.interrupted.Store(true)
	_ = r.stream.Reset()
}

// readFrame reads a frame. The error is a *fault.
func (r *frameReader) readFrame() (*sharedFrame, error) {
	r.watchdog.arm(silenceMax)
	extendDeadline := func(earned time.Duration) { r.watchdog.postpone(earned, silenceMax) }

	shared, err := r.frames.read(progress.Reader(r, extendDeadline))
	if inTime := r.watchdog.disarm(); !inTime {
		return nil, &peerFault{reason: reasonSilent, err: fmt.Errorf("no frame arrived within %v", silenceMax)}
	}
	if err != nil && r.interrupted.Load() {
		return nil, &peerFault{reason: reasonSilent, err: errors.New("no frame arrived for a signed checkpoint")}
	}
	if err != nil {
		return nil, classifyStreamError(err)
	}
	return shared, nil
}

func (r *frameReader) readAndParse() *receivedFrame {
	shared, err := r.readFrame()
	if err != nil {
		return &receivedFrame{err: err}
	}

	received := &receivedFrame{frame: shared.frame, arrivedAt: time.Now()}
	if received.frame.Kind == frameEntries {
		received.parseResult = shared.parseOnce(r.parse, r.verify)
	}
	return received
}

// OpenEntries parses entries with [entry.ParseForReplay], up to the first invalid one. With verify, it also verifies
// the signatures of their envelopes. It returns how many entries are good, and what is wrong with the next one. Neither
// arguments nor results may be changed.
type OpenEntries func(entries [][]byte, verify bool) (parsed []*entry.Entry, good int, flaw error)

// NewEntryParser returns the default [OpenEntries]. It keeps the senders' prepared public keys from frame to frame,
// because most senders occur only once or twice in each. It is safe for concurrent use.
func NewEntryParser() OpenEntries {
	verifier := pci.NewVerifier()
	return func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		return parseEntries(verifier, entries, verify)
	}
}

// ParseEntries is an [OpenEntries] that keeps nothing between calls.
func ParseEntries(entries [][]byte, verify bool) (parsed []*entry.Entry, valid int, invalidErr error) {
	return parseEntries(pci.NewVerifier(), entries, verify)
}

func parseEntries(
	verifier *pci.Verifier, entries [][]byte, verify bool,
) (parsed []*entry.Entry, valid int, invalidErr error) {
	parsed = make([]*entry.Entry, 0, len(entries))
	for _, b := range entries {
		e, err := entry.ParseForReplay(b)
		if err != nil {
			invalidErr = err
			break
		}
		parsed = append(parsed, e)
	}

	if verify {
		if at, err := checkSignatures(verifier, parsed); err != nil {
			return parsed, at, err
		}
	}

	return parsed, len(parsed), invalidErr
}

func checkSignatures(verifier *pci.Verifier, parsed []*entry.Entry) (firstInvalid int, err error) {
	envelopes := make([]*pci.Envelope, 0, len(parsed))
	entryIndexes := make([]int, 0, len(parsed))
	for i, e := range parsed {
		if e.Envelope != nil {
			envelopes = append(envelopes, e.Envelope)
			entryIndexes = append(entryIndexes, i)
		}
	}

	for i, err := range verifier.VerifyBatch(envelopes) {
		if err != nil {
			return entryIndexes[i], fmt.Errorf("%w: %w", errSignature, err)
		}
	}

	return 0, nil
}
