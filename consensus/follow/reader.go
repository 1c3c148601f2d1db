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

// arrival is a received frame. It is parsed and verified while earlier frames are applied.
type arrival struct {
	frame    *frame
	received time.Time
	err      error // set if there is no frame; no other one follows

	openedEntries
}

// openedEntries is the result of [OpenEntries].
type openedEntries struct {
	parsed []*entry.Entry // entries up to the first invalid one
	good   int            // how many of them passed all checks
	flaw   error          // what is wrong with the next one; may be nil
}

// rest returns the entries of a frame that the replica doesn't have yet.
func (a *arrival) rest(size int64) *arrival {
	applied := size - a.frame.First

	// Other followers may share the frame, so change a duplicate.
	fr := *a.frame
	fr.Entries = a.frame.Entries[applied:]
	fr.First = size
	fr.Root = nil

	left := *a
	left.frame = &fr
	left.parsed = a.parsed[applied:]
	left.good = a.good - int(applied)
	return &left
}

type frameReader struct {
	stream   Stream
	watchdog *watchdog // of stream
	verify   bool
	open     OpenEntries
	frames   *FrameCache // may be nil

	waitingSince atomic.Int64 // when the pending call of Read began, in Unix nanoseconds; 0 if there is none
	applying     atomic.Bool
	interrupted  atomic.Bool
}

// Read implements [io.Reader].
func (in *frameReader) Read(b []byte) (int, error) {
	in.waitingSince.Store(time.Now().UnixNano())
	defer in.waitingSince.Store(0)
	return in.stream.Read(b)
}

// silence returns how long the reader has been waiting for the next byte. It is 0 while the last frame is being
// applied, because that may be the awaited one. Any goroutine may call it.
func (in *frameReader) silence() time.Duration {
	since := in.waitingSince.Load()
	if since == 0 || in.applying.Load() {
		return 0
	}
	return time.Since(time.Unix(0, since))
}

// interrupt ends the stream because of its silence. Any goroutine may call it.
func (in *frameReader) interrupt() {
	in.interrupted.Store(true)
	_ = in.stream.Reset()
}

// read reads a frame. The error is a *fault.
func (in *frameReader) read() (*sharedFrame, error) {
	in.watchdog.arm(silenceMax)
	earn := func(earned time.Duration) { in.watchdog.postpone(earned, silenceMax) }

	shared, err := in.frames.read(progress.Reader(in, earn))
	if inTime := in.watchdog.disarm(); !inTime {
		return nil, &fault{reason: leftSilent, err: fmt.Errorf("no frame arrived within %v", silenceMax)}
	}
	if err != nil && in.interrupted.Load() {
		return nil, &fault{reason: leftSilent, err: errors.New("no frame arrived for a signed checkpoint")}
	}
	if err != nil {
		return nil, leaveReason(err)
	}
	return shared, nil
}

func (in *frameReader) next() *arrival {
	shared, err := in.read()
	if err != nil {
		return &arrival{err: err}
	}

	a := &arrival{frame: shared.frame, received: time.Now()}
	if a.frame.Kind == frameEntries {
		a.openedEntries = shared.entries(in.open, in.verify)
	}
	return a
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
func ParseEntries(entries [][]byte, verify bool) (parsed []*entry.Entry, good int, flaw error) {
	return parseEntries(pci.NewVerifier(), entries, verify)
}

func parseEntries(verifier *pci.Verifier, entries [][]byte, verify bool) (parsed []*entry.Entry, good int, flaw error) {
	parsed = make([]*entry.Entry, 0, len(entries))
	for _, b := range entries {
		e, err := entry.ParseForReplay(b)
		if err != nil {
			flaw = err
			break
		}
		parsed = append(parsed, e)
	}

	if verify {
		if at, err := checkSignatures(verifier, parsed); err != nil {
			return parsed, at, err
		}
	}

	return parsed, len(parsed), flaw
}

func checkSignatures(verifier *pci.Verifier, parsed []*entry.Entry) (at int, err error) {
	envelopes := make([]*pci.Envelope, 0, len(parsed))
	index := make([]int, 0, len(parsed))
	for i, e := range parsed {
		if e.Envelope != nil {
			envelopes = append(envelopes, e.Envelope)
			index = append(index, i)
		}
	}

	for i, err := range verifier.VerifyBatch(envelopes) {
		if err != nil {
			return index[i], fmt.Errorf("%w: %w", errSignature, err)
		}
	}

	return 0, nil
}
