package relay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// A connection has a request, a byte with which the service accepts it, and a response. Requests and responses consist
// of fields: four bytes with the length, then the contents.

const (
	protocol = "bizra-hook 1" // programs of different versions do not respond to each other
	taken    = "!"

	// EventBytesMax is the largest event for the service. Larger ones are rare and would need much memory.
	EventBytesMax    = 1 << 20
	fieldBytesMax    = 8 << 10 // for fields other than the event
	responseBytesMax = 1 << 20
)

type request struct {
	Caller
	surroundings string
	event        []byte
}

func (r *request) write(w io.Writer) error {
	return writeFields(w, []byte(r.surroundings), []byte(r.CLI), []byte(strconv.Itoa(r.Parent)),
		[]byte(strconv.FormatBool(r.Attended)), r.event)
}

func readRequest(from io.Reader) (*request, error) {
	f, err := readFields(from, 4, fieldBytesMax)
	if err != nil {
		return nil, err
	}

	event, err := readFields(from, 1, EventBytesMax)
	if err != nil {
		return nil, err
	}

	parent, err1 := strconv.Atoi(string(f[2]))
	attended, err2 := strconv.ParseBool(string(f[3]))
	return &request{Caller{string(f[1]), parent, attended}, string(f[0]), event[0]}, errors.Join(err1, err2)
}

func writeFields(w io.Writer, fields ...[]byte) error {
	var all []byte
	for _, f := range fields {
		all = binary.BigEndian.AppendUint32(all, uint32(len(f))) //nolint:gosec // events and responses are bounded
		all = append(all, f...)
	}
	_, err := w.Write(all)
	return err
}

// readFields reads count fields with at most bytesMax bytes each.
func readFields(r io.Reader, count, bytesMax int) ([][]byte, error) {
	fields := make([][]byte, count)
	for i := range fields {
		var length [4]byte
		if _, err := io.ReadFull(r, length[:]); err != nil {
			return nil, err
		}

		n := binary.BigEndian.Uint32(length[:])
		if int64(n) > int64(bytesMax) {
			return nil, fmt.Errorf("a field is %d bytes, which exceeds the limit of %d", n, bytesMax)
		}

		fields[i] = make([]byte, n)
		if _, err := io.ReadFull(r, fields[i]); err != nil {
			return nil, err
		}
	}

	return fields, nil
}
