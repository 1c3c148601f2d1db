package mcp

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strconv"
	"time"

	"github.com/bizra/bizra/internal/sse"
)

// The time before a stream is opened again. The server may choose it, within limits.
const (
	reconnectAfter    = time.Second
	reconnectAfterMin = 100 * time.Millisecond
	reconnectAfterMax = time.Minute
)

// stream receives the JSON-RPC response to one message, which may take several HTTP responses.
type stream struct {
	receive func([]byte)
	session string        // Mcp-Session-Id, before the revision 2026-07-28
	last    string        // id of the last event
	retry   time.Duration // zero unless the server has named one
	refusal []byte        // the body that came with [errSessionEnded]
}

// readEvents reads MCP messages from server-sent events.
func (s *stream) readEvents(body io.Reader) error {
	lines := sse.NewReader(bufio.NewReaderSize(body, 64<<10), messageBytesMax)
	var data []byte
	id := s.last

	for {
		line, err := lines.Next()
		atEOF := errors.Is(err, io.EOF)
		if errors.Is(err, sse.ErrLineTooLong) {
			return s.abandonOversized()
		}
		if err != nil && !atEOF {
			return err
		}

		// The standard allows a byte order mark only before the first line, but it is tolerated before any.
		switch field := string(bytes.TrimPrefix(line.Field, []byte(byteOrderMark))); {
		case field == "data":
			data = append(append(data, line.Value...), '\n')
		case field == "id":
			id = string(line.Value)
		case field == "retry":
			if ms, err := strconv.ParseUint(string(line.Value), 10, 32); err == nil {
				s.retry = min(max(time.Duration(ms)*time.Millisecond, reconnectAfterMin), reconnectAfterMax)
			}
		case len(bytes.TrimSpace(line.Text)) == 0:
			s.receive(oneLine(data))
			data = nil
			s.last = id
		}

		if len(data) > messageBytesMax+1 {
			return s.abandonOversized()
		}
		if atEOF {
			return nil
		}
	}
}

// abandonOversized gives up the stream, because resuming it would only bring the same message.
func (s *stream) abandonOversized() error {
	s.last = ""
	return errTooLong
}
