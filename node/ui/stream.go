package ui

import (
	"bytes"
	"fmt"
	"net/http"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	pollInterval = 2 * time.Second // interval for checking an open page for changes
	// A page that is slow to render is checked less often, so that the node can do other work.
	restTimes    = 50
	writeTimeout = 10 * time.Second
	retryMillis  = 2000
)

// streamPage sends the page each time it changes, until the browser closes the stream. In between, it sends beats, by
// which the browser notices a frozen node. If v is nil, it sends only those.
func (h *Handler) streamPage(w http.ResponseWriter, r *http.Request, v view) {
	to := http.NewResponseController(w)
	w.Header().Set("Content-Type", wire.MediaEvents)
	w.Header().Set("X-Accel-Buffering", "no") // tells proxies not to delay changes
	send := func(text []byte) error {
		_ = to.SetWriteDeadline(time.Now().Add(writeTimeout)) // some writers have no deadline
		if _, err := w.Write(text); err != nil {
			return err
		}
		return to.Flush()
	}

	err := send(fmt.Appendf(nil, "retry: %d\n\n", retryMillis))
	var sent []byte
	var due time.Time
	for err == nil && periodic.Sleep(r.Context(), pollInterval) == nil {
		event := []byte("event: beat\ndata:\n\n")
		if began := time.Now(); v != nil && began.After(due) {
			text, _ := h.render(r, v) // an open page must also learn that its node cannot provide the content
			due = time.Now().Add(min(restTimes*time.Since(began), wire.HeartbeatInterval) - pollInterval)
			if !bytes.Equal(text, sent) {
				sent, event = text, encodeEvent(text)
			}
		}
		err = send(event)
	}
}

func encodeEvent(data []byte) []byte {
	lines := bytes.ReplaceAll(bytes.TrimSpace(data), []byte("\n"), []byte("\ndata: "))
	return fmt.Appendf(nil, "data: %s\n\n", lines)
}
