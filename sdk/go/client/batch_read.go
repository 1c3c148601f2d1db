package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// itemBytesMax limits one JSON object in the input, which may be indented.
const itemBytesMax = 1 << 20

// ErrNoProof indicates an object that is something else than a proof.
var ErrNoProof = errors.New(`it is neither a tool call (it has no "session"), ` +
	`nor a signed envelope (it has no "payload"), nor a bare payload (it has no "action")`)

// BatchItemError says which item of the input could not be submitted.
type BatchItemError struct {
	Number int    // from 1
	Text   []byte // of the item, if Err is [ErrNoProof]
	Err    error
}

func (e *BatchItemError) Error() string {
	return fmt.Sprintf("item %d of the input: %v", e.Number, e.Err)
}
func (e *BatchItemError) Unwrap() error { return e.Err }

// Read submits the JSON objects of an input: signed envelopes and bare payloads. It sends what it has before it waits
// for more, so the input may be a slow pipe. At an invalid item, it sends those before it and stops. It calls progress
// before it adds an item.
//
// For valid JSON that cannot be submitted, the error is an [*BatchItemError]. It may match [ErrNoProof], [ErrNoKey] or
// [ErrOffline].
func (b *Batch) Read(ctx context.Context, in io.Reader, progress func(number int, offset int64)) error {
	var unsent error
	flushThenRead := readerFunc(func(p []byte) (int, error) {
		unsent = b.Flush(ctx)
		if unsent != nil {
			return 0, unsent
		}
		return in.Read(p)
	})
	limited := &io.LimitedReader{R: bufio.NewReaderSize(flushThenRead, itemBytesMax)}

	dec := json.NewDecoder(limited)
	for itemNumber := 1; ; itemNumber++ {
		limited.N = itemBytesMax
		var text json.RawMessage
		err := dec.Decode(&text)
		if err != nil && limited.N == 0 {
			err = fmt.Errorf("one object has more than %d bytes", itemBytesMax)
		}

		switch {
		case unsent != nil:
			return unsent
		case errors.Is(err, io.EOF) && itemNumber == 1 && !b.SignOnly:
			return errors.New("the input is empty: give one JSON object a line")
		case errors.Is(err, io.EOF):
			return b.Flush(ctx)
		case err != nil:
			if flushErr := b.Flush(ctx); flushErr != nil {
				return flushErr
			}
			return fmt.Errorf("item %d of the input, near byte %d, is not valid JSON: %w "+
				"(the %d items before it were processed)", itemNumber, dec.InputOffset(), err, itemNumber-1)
		}

		progress(itemNumber, dec.InputOffset())
		if err := b.addText(ctx, bytes.TrimSpace(text)); err != nil {
			if flushErr := b.Flush(ctx); flushErr != nil {
				return flushErr
			}
			return &BatchItemError{Number: itemNumber, Text: text, Err: err}
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func (b *Batch) addText(ctx context.Context, data []byte) error {
	if data[0] != '{' {
		return errors.New("it is not an object: give one JSON object a line, not a list")
	}

	var form map[string]json.RawMessage
	if err := json.Unmarshal(data, &form); err != nil {
		return err
	}
	if form["payload"] != nil || form["proof"] != nil { // signed, or signed with attachments
		return b.AddSigned(ctx, data)
	}
	if form["action"] == nil && form["session"] == nil {
		return ErrNoProof
	}

	p, err := ParsePayload(data)
	if err != nil {
		return err
	}
	return b.Add(ctx, p)
}
