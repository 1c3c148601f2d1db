package p2p

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/fxamacker/cbor/v2"
	pool "github.com/libp2p/go-buffer-pool"
)

// A frame has a length of 4 bytes (big endian; it counts all bytes after it), a version byte, and the message in core
// deterministic CBOR.
const (
	FrameVersion       = 1
	FrameHeaderBytes   = 4
	frameChunkBytes    = 64 << 10 // initial read buffer; it doubles as data arrives
	frameBufferBytes   = 1 << 10  // initial write buffer unless the message is a Sizer; most messages fit
	messageNestedMax   = 16
	messageElementsMax = 1 << 16
	messagePairsMax    = 256
)

// Framing errors. Test for them with errors.Is.
var (
	// ErrFrameTooLong means that a received or sent message is longer than the protocol allows.
	ErrFrameTooLong = errors.New("message exceeds the protocol's size limit")
	// ErrFrameMalformed means that a frame is empty or contains invalid CBOR: duplicate keys, unknown fields, tags,
	// indefinite lengths, or too much nesting.
	ErrFrameMalformed = errors.New("malformed message")
	// ErrFrameVersion means that this program doesn't support the frame's version.
	ErrFrameVersion = errors.New("unsupported message version")

	errEncode = errors.New("encode message")
)

//nolint:gochecknoglobals // constant; their options are valid
var (
	encoding, _ = cbor.CoreDetEncOptions().UserBufferEncMode()
	decoding, _ = cbor.DecOptions{
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		MaxNestedLevels:   messageNestedMax,
		MaxArrayElements:  messageElementsMax,
		MaxMapPairs:       messagePairsMax,
		IndefLength:       cbor.IndefLengthForbidden,
		TagsMd:            cbor.TagsForbidden,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
		UTF8:              cbor.UTF8RejectInvalid,
		FieldNameMatching: cbor.FieldNameMatchingCaseSensitive,
	}.DecMode()
)

// Marshal encodes a message in core deterministic CBOR, without a frame.
func Marshal(message any) ([]byte, error) {
	b, err := encoding.Marshal(message)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errEncode, err)
	}
	return b, nil
}

// Unmarshal decodes a message strictly. Errors wrap [ErrFrameMalformed].
func Unmarshal(b []byte, message any) error {
	if err := decoding.Unmarshal(b, message); err != nil {
		return fmt.Errorf("%w: %w", ErrFrameMalformed, err)
	}
	return nil
}

// Sizer is implemented by long messages that know their approximate size. [WriteMessage] then takes a buffer of that
// size from the pool, instead of growing one.
type Sizer interface{ EncodedBytesMost() int }

// WriteMessage writes one frame with a single call to Write. bytesMax limits the size of the message plus the version
// byte. The caller sets deadlines on the stream.
func WriteMessage(w io.Writer, bytesMax int, message any) error {
	sizeHint := frameBufferBytes
	if s, ok := message.(Sizer); ok {
		sizeHint = max(sizeHint, min(s.EncodedBytesMost(), bytesMax)+FrameHeaderBytes+1)
	}

	buffer := pool.Get(sizeHint)
	defer pool.Put(buffer)

	// Leave room for the length, which is known only after encoding.
	frame := bytes.NewBuffer(append(buffer[:0], 0, 0, 0, 0, FrameVersion))
	if err := encoding.MarshalToBuffer(message, frame); err != nil {
		return fmt.Errorf("%w: %w", errEncode, err)
	}

	n := frame.Len() - FrameHeaderBytes
	if n > min(bytesMax, math.MaxInt32) {
		return fmt.Errorf("%w: got %d bytes (limit %d)", ErrFrameTooLong, n, bytesMax)
	}

	binary.BigEndian.PutUint32(frame.Bytes(), uint32(n)) //nolint:gosec // at most MaxInt32
	if _, err := w.Write(frame.Bytes()); err != nil {
		return fmt.Errorf("write message: %w", err)
	}
	return nil
}

// ReadMessage reads one frame and decodes it into message. bytesMax limits the size of the message plus the version
// byte. It returns io.EOF if the stream ends before the frame, and wraps io.ErrUnexpectedEOF if it ends within it.
func ReadMessage(r io.Reader, bytesMax int, message any) error {
	return readMessage(r, bytesMax, message, nil)
}

// readMessage implements [ReadMessage]. If reserve is not nil, it is called with the frame's length before any memory
// is allocated, and can reject the frame.
func readMessage(reader io.Reader, bytesMax int, message any, reserve func(bytes int) error) error {
	var header [FrameHeaderBytes]byte
	if _, err := io.ReadFull(reader, header[:]); err != nil {
		if errors.Is(err, io.EOF) {
			return io.EOF
		}
		return fmt.Errorf("read message: %w", err)
	}

	length := int64(binary.BigEndian.Uint32(header[:]))
	if length > int64(bytesMax) {
		return fmt.Errorf("%w: frame is %d bytes (limit %d)", ErrFrameTooLong, length, bytesMax)
	}
	if length == 0 {
		return fmt.Errorf("%w: the frame is empty", ErrFrameMalformed)
	}
	if reserve != nil {
		if err := reserve(int(length)); err != nil {
			return fmt.Errorf("read message of %d bytes: %w", length, err)
		}
	}

	// Decoding copies everything, so the buffer can go back to the pool.
	frame := pool.Get(int(min(length, frameChunkBytes)))[:0]
	defer func() { pool.Put(frame) }()

	// Grow the buffer only as data arrives. Otherwise a peer could make this node allocate bytesMax by sending just a
	// header.
	for int64(len(frame)) < length {
		if len(frame) == cap(frame) {
			longer := pool.Get(int(min(length, 2*int64(len(frame)))))
			copy(longer, frame)
			pool.Put(frame)
			frame = longer[:len(frame)]
		}

		got, err := io.ReadFull(reader, frame[len(frame):min(length, int64(cap(frame)))])
		frame = frame[:len(frame)+got]
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return fmt.Errorf("read message: got %d of %d bytes: %w", len(frame), length, err)
		}
	}

	if frame[0] != FrameVersion {
		return fmt.Errorf("%w %d: this binary supports version %d", ErrFrameVersion, frame[0], FrameVersion)
	}
	return Unmarshal(frame[1:], message)
}
