package mcp

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"time"
)

// The time before a stream is opened again. The server may choose it, within limits.
const (
	reconnectAfter    = time.Second
	reconnectAfterMin = 100 * time.Millisecond
	reconnectAfterMax = time.Minute
)

// stream receives the answer to one message, which may take several HTTP responses.
type stream struct {
	receive func([]byte)
	session string        // Mcp-Session-Id, before the revision 2026-07-28
	last    string        // id of the last event
	retry   time.Duration // zero unless the server has named one
	refusal []byte        // the body that came with [errSessionEnded]
}

// events reads MCP messages from server-sent events.
func (s *stream) events(body io.Reader) error {
	var data []byte
	id := s.last
	err := eachLine(&lineFeeds{Reader: body}, func(line []byte) bool {
		field, value, _ := bytes.Cut(bytes.TrimPrefix(line, []byte(byteOrderMark)), []byte(":"))
		switch value = bytes.TrimPrefix(value, []byte(" ")); {
		case string(field) == "data":
			data = append(append(data, value...), '\n')
		case string(field) == "id":
			id = string(value)
		case string(field) == "retry":
			if ms, err := strconv.ParseUint(string(value), 10, 32); err == nil {
				s.retry = min(max(time.Duration(ms)*time.Millisecond, reconnectAfterMin), reconnectAfterMax)
			}
		case len(bytes.TrimSpace(line)) == 0:
			s.receive(oneLine(data))
			data = nil
			s.last = id
		}

		return len(data) <= messageBytesMax+1
	})

	if len(data) > messageBytesMax+1 || errors.Is(err, errTooLong) {
		s.last = "" // resuming would only bring the same message
		return errTooLong
	}
	return err
}

// lineFeeds turns the three line endings of server-sent events into line feeds.
type lineFeeds struct {
	io.Reader
	afterReturn bool
}

func (r *lineFeeds) Read(buf []byte) (int, error) {
	n, err := r.Reader.Read(buf)
	kept := buf[:0]
	for _, c := range buf[:n] {
		if c == '\r' {
			kept = append(kept, '\n')
		} else if c != '\n' || !r.afterReturn {
			kept = append(kept, c)
		}
		r.afterReturn = c == '\r'
	}
	return len(kept), err
}
