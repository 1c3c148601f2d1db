package follow

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Limits of the protocol.
const (
	requestVersion  = 1
	requestBytesMax = 1 << 10
	FrameBytesMax   = 1 << 20
	FrameEntriesMax = 4096
	// frameEntriesBytes is the payload that the server puts into one frame. A link of 250 kbit/s must be able to
	// transfer it before a timeout.
	frameEntriesBytes  = 256 << 10
	regionBytesMax     = 63
	originBytesMax     = 2*64 + 20 // with a generation
	frameHeadBytes     = 1 << 10   // upper bound for everything except entries and document
	entryHeadBytes     = 5         // CBOR length prefix of an entry
	refusalCodeMax     = 32
	refusalDetailMax   = 512
	ageMillisMax       = int64(365 * 24 * time.Hour / time.Millisecond)
	logTimeMillisMax   = int64(1) << 53
	documentVersionMax = int64(1) << 53
)

// ageUnknown is the age of a replica that has never caught up.
const ageUnknown = time.Duration(ageMillisMax) * time.Millisecond

// ErrMalformed means that a request or a frame violates the protocol.
var ErrMalformed = errors.New("malformed entries protocol message")

// request contains a version and the body, so that a later version can be refused without parsing its body.
type request struct {
	Version uint64          `cbor:"1,keyasint"`
	Body    cbor.RawMessage `cbor:"2,keyasint"`
}

// requestBody says what a follower wants from a stream.
type requestBody struct {
	Region     string `cbor:"1,keyasint"`
	From       int64  `cbor:"2,keyasint"` // index of the first entry
	EntriesMax int64  `cbor:"4,keyasint"` // 0: unlimited
	// CheckpointsFrom is the minimum size of the first checkpoint. It is not a checkpoint number, because followers
	// number their own checkpoints: a restored one has only some of them.
	CheckpointsFrom int64 `cbor:"5,keyasint,omitempty"`
	// DocumentDigest is the digest of the federation document that the follower has.
	DocumentDigest []byte `cbor:"6,keyasint,omitempty"`
	// PrefersSnapshot asks the server to respond as if it had pruned all entries that its latest snapshot replaces.
	PrefersSnapshot bool `cbor:"7,keyasint,omitempty"`

	// Sparse lets the server omit checkpoints that follow each other closely; see sparse.go.
	Sparse bool `cbor:"10,keyasint,omitempty"`

	// State sync requests one of these instead of entries and checkpoints.
	Snapshot *filePosition     `cbor:"8,keyasint,omitempty"`
	Batches  *fsm.BatchRequest `cbor:"9,keyasint,omitempty"` // checked by [fsm.ReadBatch]
}

// check returns [ErrMalformed] if a field of the request is out of range.
func (r *requestBody) check() error {
	if len(r.Region) == 0 || len(r.Region) > regionBytesMax {
		return fmt.Errorf("%w: region name must be 1 to %d bytes, got %d",
			ErrMalformed, regionBytesMax, len(r.Region))
	}

	for _, n := range []int64{r.From, r.EntriesMax, r.CheckpointsFrom} {
		if n < 0 || n > merkle.SizeMax {
			return fmt.Errorf("%w: %d is not a valid index or count", ErrMalformed, n)
		}
	}

	if len(r.DocumentDigest) != 0 && len(r.DocumentDigest) != 32 {
		return fmt.Errorf("%w: invalid digest length %d", ErrMalformed, len(r.DocumentDigest))
	}

	// A checkpoint is sent right after its last entry, so none can precede the first entry.
	if r.CheckpointsFrom < r.From {
		return fmt.Errorf("%w: checkpoints of at least %d entries requested with entries from %d onward",
			ErrMalformed, r.CheckpointsFrom, r.From)
	}
	if r.Snapshot != nil {
		return r.Snapshot.check()
	}
	return nil
}

// Kinds of frames.
const (
	frameEntries     = 1
	frameCheckpoint  = 2
	frameHeartbeat   = 3
	frameRefusal     = 4
	frameDocument    = 5
	frameSnapshot    = 6
	frameBatch       = 7
	frameCertificate = 8
)

// Codes of refusals.
const (
	refusedVersion   = "version"   // the request has an unsupported version
	refusedMalformed = "malformed" // the request is invalid
	refusedRegion    = "region"    // this region is not served
	refusedBeyond    = "beyond"    // the follower has more than the server
	refusedPruned    = "pruned"    // the server's entries begin later, at the frame's First
	refusedSnapshot  = "snapshot"  // the server has no snapshot
)

// frame is a message from the server. Every frame of a ledger stream also carries the server's status at the time when
// it was built.
type frame struct {
	Kind            uint8           `cbor:"1,keyasint"`
	Size            int64           `cbor:"2,keyasint"`           // entries that the server has
	CheckpointCount int64           `cbor:"3,keyasint"`           // checkpoints that it has
	TimeMillis      int64           `cbor:"4,keyasint"`           // log time of its last entry, or 0
	AgeMillis       int64           `cbor:"5,keyasint"`           // staleness of the server's copy of the ledger
	First           int64           `cbor:"6,keyasint,omitempty"` // index of the first entry
	Entries         [][]byte        `cbor:"7,keyasint,omitempty"`
	Checkpoint      *wireCheckpoint `cbor:"8,keyasint,omitempty"`
	Code            string          `cbor:"9,keyasint,omitempty"`
	Detail          string          `cbor:"10,keyasint,omitempty"`
	// Root covers the entries before the first requested one. Only the first frame has it. Among refusals, only
	// refusedPruned may have it.
	Root []byte `cbor:"20,keyasint,omitempty"`

	Document     []byte `cbor:"11,keyasint,omitempty"` // part of a federation document's canonical form
	DocumentFrom int64  `cbor:"12,keyasint,omitempty"` // position of the part
	DocumentSize int64  `cbor:"13,keyasint,omitempty"` // total size

	// AheadMillis is how far TimeMillis is ahead of the clock of the leader that created the last entry.
	AheadMillis int64 `cbor:"14,keyasint,omitempty"`

	Compressed  []byte     `cbor:"15,keyasint,omitempty"` // sent instead of Entries: zstd of their CBOR
	Part        *filePart  `cbor:"16,keyasint,omitempty"`
	Batch       *wireBatch `cbor:"17,keyasint,omitempty"`
	Certificate []byte     `cbor:"18,keyasint,omitempty"`

	encoded []byte // the whole message, if several streams may send it; see [frame.encode]
}

// EncodedBytesMost returns an upper bound for the encoded size.
func (f *frame) EncodedBytesMost() int {
	n := frameHeadBytes + len(f.Document) + len(f.Compressed) + len(f.Certificate)
	if f.Part != nil {
		n += len(f.Part.Data)
	}
	if f.Batch != nil {
		n += len(f.Batch.Edge) + len(f.Batch.Hashes) + len(f.Batch.Proof)
	}
	for _, e := range f.Entries {
		n += len(e) + entryHeadBytes
	}
	return n
}

// wireCheckpoint is a checkpoint with its hashes as slices, so that their lengths can be checked. The CBOR decoder
// silently truncates or pads Go arrays.
type wireCheckpoint struct {
	_              struct{} `cbor:",toarray"`
	Number         int64
	OriginLine     string
	Size           int64
	Root           []byte
	State          []byte
	TimeMillis     int64
	Document       int64
	DocumentDigest []byte
}

func newWireCheckpoint(s *entry.UnsignedCheckpoint) *wireCheckpoint {
	return &wireCheckpoint{
		Number: s.Number, OriginLine: s.OriginLine, Size: s.Size, Root: s.Root[:], State: s.State[:],
		TimeMillis: s.TimeMillis, Document: s.Document, DocumentDigest: s.DocumentDigest[:],
	}
}

// decode converts w from its wire form to a checkpoint. w must have passed check, because a short hash would panic.
func (w *wireCheckpoint) decode() *entry.UnsignedCheckpoint {
	return &entry.UnsignedCheckpoint{
		Number: w.Number, OriginLine: w.OriginLine, Size: w.Size, Root: [32]byte(w.Root), State: [32]byte(w.State),
		TimeMillis: w.TimeMillis, Document: w.Document, DocumentDigest: [32]byte(w.DocumentDigest),
	}
}

// check returns [ErrMalformed] if a number is out of range, or if a hash or the origin line, which names the ledger,
// has an invalid length.
func (w *wireCheckpoint) check() error {
	switch {
	case !inRange(w.Number, 0, merkle.SizeMax-1),
		!inRange(w.Size, 1, merkle.SizeMax),
		!inRange(w.TimeMillis, 0, logTimeMillisMax),
		!inRange(w.Document, 0, documentVersionMax):
		return fmt.Errorf("%w: invalid checkpoint %d (size %d, time %d, federation document %d)",
			ErrMalformed, w.Number, w.Size, w.TimeMillis, w.Document)
	case len(w.Root) != 32 || len(w.State) != 32 || len(w.DocumentDigest) != 32:
		return fmt.Errorf("%w: checkpoint hash must be 32 bytes", ErrMalformed)
	case len(w.OriginLine) == 0 || len(w.OriginLine) > originBytesMax:
		return fmt.Errorf("%w: invalid checkpoint origin line of %d bytes", ErrMalformed, len(w.OriginLine))
	}
	return nil
}

// inRange reports whether low <= n <= high.
func inRange(n, low, high int64) bool { return low <= n && n <= high }

// check returns [ErrMalformed] if the frame is invalid in itself. Whether it is in order is checked by the follower.
func (f *frame) check() error {
	// A server that has pruned the requested entries may still have their hashes, so that refusal can have a root.
	mayHaveRoot := f.Kind != frameRefusal || f.Code == refusedPruned
	switch {
	case !inRange(f.Size, 0, merkle.SizeMax),
		!inRange(f.CheckpointCount, 0, f.Size),
		!inRange(f.TimeMillis, 0, logTimeMillisMax),
		!inRange(f.AheadMillis, 0, f.TimeMillis),
		!inRange(f.AgeMillis, 0, ageMillisMax):
		return fmt.Errorf("%w: invalid peer status (%d entries, %d checkpoints, log time %d, "+
			"ahead by %d ms, age %d ms)",
			ErrMalformed, f.Size, f.CheckpointCount, f.TimeMillis, f.AheadMillis, f.AgeMillis)
	case !f.fieldsMatchKind():
		return fmt.Errorf("%w: frame of kind %d contains fields of another kind", ErrMalformed, f.Kind)
	case f.Root != nil && (len(f.Root) != 32 || !mayHaveRoot):
		return fmt.Errorf("%w: frame of kind %d has a root of %d bytes", ErrMalformed, f.Kind, len(f.Root))
	}

	switch f.Kind {
	case frameEntries:
		return f.checkEntries()
	case frameCheckpoint:
		if err := f.Checkpoint.check(); err != nil {
			return err
		}
		if f.Checkpoint.Size > f.Size || f.Checkpoint.Number >= f.CheckpointCount {
			return fmt.Errorf("%w: checkpoint %d of size %d from a peer that has %d checkpoints and %d entries",
				ErrMalformed, f.Checkpoint.Number, f.Checkpoint.Size, f.CheckpointCount, f.Size)
		}
	case frameHeartbeat, frameCertificate:
	case frameDocument:
		return f.checkDocument()
	case frameSnapshot:
		return f.Part.check()
	case frameBatch:
		return f.Batch.check()
	case frameRefusal:
		if len(f.Code) > refusalCodeMax || len(f.Detail) > refusalDetailMax {
			return fmt.Errorf("%w: invalid refusal (code %d bytes, detail %d bytes)",
				ErrMalformed, len(f.Code), len(f.Detail))
		}
	default:
		return fmt.Errorf("%w: unknown frame kind %d", ErrMalformed, f.Kind)
	}

	return nil
}

// fieldsMatchKind reports whether a frame has the content of its kind, and no field of another kind.
func (f *frame) fieldsMatchKind() bool {
	entriesOK := len(f.Entries) == 0 && f.First == 0
	checkpointOK := f.Checkpoint == nil
	refusalOK := f.Code == "" && f.Detail == ""
	documentOK := len(f.Document) == 0 && f.DocumentFrom == 0 && f.DocumentSize == 0
	partOK := (f.Part != nil) == (f.Kind == frameSnapshot)
	batchOK := (f.Batch != nil) == (f.Kind == frameBatch)
	certificateOK := (len(f.Certificate) > 0) == (f.Kind == frameCertificate)

	switch f.Kind {
	case frameEntries:
		entriesOK = len(f.Entries) > 0
	case frameCheckpoint:
		checkpointOK = f.Checkpoint != nil
	case frameRefusal:
		refusalOK = f.Code != ""

		// A server that has pruned says in First where its entries begin.
		entriesOK = len(f.Entries) == 0 && (f.First == 0 || f.Code == refusedPruned)
	case frameBatch:
		entriesOK = f.First == 0
	case frameDocument:
		documentOK = len(f.Document) > 0
	}

	ledgerOK := entriesOK && checkpointOK && documentOK && certificateOK
	return ledgerOK && refusalOK && partOK && batchOK
}

// checkEntries checks the number, indexes and lengths of the entries in an entries frame.
func (f *frame) checkEntries() error {
	if len(f.Entries) > FrameEntriesMax {
		return fmt.Errorf("%w: %d entries in a frame (limit %d)", ErrMalformed, len(f.Entries), FrameEntriesMax)
	}
	if f.First < 0 || f.First > f.Size-int64(len(f.Entries)) {
		return fmt.Errorf("%w: %d entries from %d onward, from a peer that has %d",
			ErrMalformed, len(f.Entries), f.First, f.Size)
	}

	for i, e := range f.Entries {
		if len(e) == 0 || len(e) > merkle.EntryBytesMax {
			return fmt.Errorf("%w: entry %d is %d bytes, must be 1 to %d",
				ErrMalformed, f.First+int64(i), len(e), merkle.EntryBytesMax)
		}
	}

	return nil
}

// readFrame reads one frame from r, decompresses it and validates it.
func readFrame(r io.Reader) (*frame, error) {
	var f frame
	if err := p2p.ReadMessage(r, FrameBytesMax, &f); err != nil {
		return nil, err
	}
	return &f, f.decompressAndCheck()
}

// writeRequest writes b to w as a request of the current version.
func writeRequest(w io.Writer, b *requestBody) error {
	body, err := p2p.Marshal(b)
	if err != nil {
		return err
	}
	return p2p.WriteMessage(w, requestBytesMax, &request{Version: requestVersion, Body: body})
}

// readRequest reads and validates a request. The error is a [*refusalError] if the follower should be told the reason.
func readRequest(r io.Reader) (*requestBody, error) {
	var req request
	if err := p2p.ReadMessage(r, requestBytesMax, &req); err != nil {
		return nil, err
	}
	if req.Version != requestVersion {
		return nil, &refusalError{refusedVersion, fmt.Sprintf("this node supports request version %d, not %d; "+
			"upgrade the older node",
			requestVersion, req.Version)}
	}

	var b requestBody
	if err := p2p.Unmarshal(req.Body, &b); err != nil {
		return nil, &refusalError{refusedMalformed, "malformed request body"}
	}
	if err := b.check(); err != nil {
		return nil, &refusalError{refusedMalformed, err.Error()}
	}
	return &b, nil
}

// refusalError is an error that the server sends to the follower.
type refusalError struct{ code, detail string }

func (r *refusalError) Error() string {
	return fmt.Sprintf("refused (%.32q): %.512q", r.code, r.detail)
}
