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

// receivedFrame is a frame with its parsed entries, or the error that ended the stream. It is parsed and verified while
// the previous frame is applied.
type receivedFrame struct {
	frame     *frame
	arrivedAt time.Time
	err       error // set if there is no frame; the stream has then ended

	parseResult
}

// parseResult is the result of [EntryParser].
type parseResult struct {
	parsed     []*entry.Entry // entries up to the first one that cannot be parsed
	valid      int            // how many leading entries passed all checks
	invalidErr error          // why the next one failed; nil if all passed
}

// remainder returns a copy of r without the entries before index size, which the replica has applied already.
func (r *receivedFrame) remainder(size int64) *receivedFrame {
	applied := size - r.frame.First

	// Other followers may share the frame, so change a copy.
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

// frameReader reads the frames of one stream, and enforces the time limit for each.
type frameReader struct {
	stream   Stream
	watchdog *watchdog // of stream
	verify   bool      // whether to verify the signatures in entries
	parse    EntryParser
	frames   *FrameCache // may be nil
	cpu      *cpuShare   // for parse; may be nil

	waitingSince atomic.Int64 // when the pending call of Read began, in Unix nanoseconds; 0 if there is none
	applying     atomic.Bool  // a frame of this stream is being applied
	interrupted  atomic.Bool  // interrupt has reset the stream
}

// Read implements [io.Reader]. It reads from the stream, and records since when it has been blocked, for silentFor.
func (r *frameReader) Read(b []byte) (int, error) {
	r.waitingSince.Store(time.Now().UnixNano())
	defer r.waitingSince.Store(0)
	return r.stream.Read(b)
}

// silentFor returns how long the reader has been waiting for the next byte. It returns 0 while a frame is being
// applied, because that frame may hold what the caller is waiting for. Any goroutine may call it.
func (r *frameReader) silentFor() time.Duration {
	since := r.waitingSince.Load()
	if since == 0 || r.applying.Load() {
		return 0
	}
	return time.Since(time.Unix(0, since))
}

// interrupt resets the stream, and makes the pending read fail with reasonSilent. It is for a peer that sends nothing
// although its region has signed a new checkpoint. Any goroutine may call it.
func (r *frameReader) interrupt() {
	r.interrupted.Store(true)
	_ = r.stream.Reset()
}

// readFrame reads and validates the next frame, which must arrive within silenceMax. The error is a [*peerFault].
func (r *frameReader) readFrame() (*sharedFrame, error) {
	r.watchdog.arm(silenceMax)

	// Extend the deadline as bytes arrive, or a large frame could never finish on a slow link.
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

// readAndParse reads the next frame and parses its entries, if it has any. It returns an error in the result's err
// field.
func (r *frameReader) readAndParse() *receivedFrame {
	shared, err := r.readFrame()
	if err != nil {
		return &receivedFrame{err: err}
	}

	received := &receivedFrame{frame: shared.frame, arrivedAt: time.Now()}
	if received.frame.Kind == frameEntries {
		received.err = r.cpu.run(func() error {
			received.parseResult = shared.parseOnce(r.parse, r.verify)
			return nil
		})
	}
	return received
}

// EntryParser parses entries with [entry.ParseForReplay], up to the first invalid one. With verify, it also verifies
// the signatures of their envelopes. It returns how many leading entries are valid, and the error for the next one.
// Neither arguments nor results may be changed.
type EntryParser func(entries [][]byte, verify bool) (parsed []*entry.Entry, valid int, invalidErr error)

// NewEntryParser returns the default [EntryParser]. It caches the senders' prepared public keys across frames, because
// most senders occur only once or twice in each frame. It is safe for concurrent use.
func NewEntryParser() EntryParser {
	verifier := pci.NewVerifier()
	return func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		return parseEntries(verifier, entries, verify)
	}
}

// ParseEntries is an [EntryParser] that caches nothing between calls.
func ParseEntries(entries [][]byte, verify bool) (parsed []*entry.Entry, valid int, invalidErr error) {
	return parseEntries(pci.NewVerifier(), entries, verify)
}

// parseEntries implements [EntryParser] with the key cache in verifier.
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

	// Only the entries before a parse error are verified, so a bad signature is always the earlier error.
	if verify {
		if at, err := checkSignatures(verifier, parsed); err != nil {
			return parsed, at, err
		}
	}

	return parsed, len(parsed), invalidErr
}

// checkSignatures verifies the signatures of the envelopes (the agents' signed messages) in parsed in one batch, and
// skips entries without an envelope. If a signature is invalid, it returns the index in parsed of the first such entry,
// and an error that wraps errSignature.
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
