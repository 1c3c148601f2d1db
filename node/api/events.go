package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	eventsPageEntries = 100 // entries that are read for one write
	eventsPageBytes   = 1 << 20
	// eventPollInterval is how often a stream checks for events that do not come from the ledger.
	eventPollInterval = time.Second
	// unreadyMax is how long a stream stays open on a node that is not ready. It is longer than an election.
	unreadyMax = 5 * time.Second
	// eventRetryMillis is how long a browser waits before it connects again.
	eventRetryMillis = 2000
	lastEventID      = "Last-Event-ID"
	kindsParam       = "kinds"
)

func eventKinds() []string {
	return []string{wire.EventReceipt, wire.EventCertificate, wire.EventLocal, wire.EventAlarm}
}

// streamEvents handles GET /v1/events. It sends server-sent events until the client disconnects or the server stops.
//
// A stream has no queue. It remembers the next entry and the last values that it sent, and polls for changes. A slow
// client therefore misses no receipt and uses no memory. A client that takes longer than EventTimeout is disconnected,
// and can resume from the last ID that it received.
func (s *Server) streamEvents(w http.ResponseWriter, r *http.Request, a args) error {
	st, err := s.openStream(w, r, a)
	if err != nil || r.Method == http.MethodHead {
		return err
	}

	release, err := s.streams.acquire(r.Context())
	if err != nil {
		return err
	}
	defer release()

	if err := st.run(r.Context()); err != nil {
		s.cfg.Log.Debug("event stream ended", "from", r.RemoteAddr, "cause", err)
	}
	return nil
}

// eventStream is the state of one client's event stream. The request's goroutine owns it.
type eventStream struct {
	server      *Server
	controller  *http.ResponseController
	w           http.ResponseWriter
	principal   *auth.Principal
	kinds       []string
	next        int64  // next entry to send
	generation  string // of the ledger that next refers to
	lastSent    wire.EventSnapshot
	lastReadyAt time.Time // when the node was last seen to be ready
	buf         bytes.Buffer
}

var errSlowClient = errors.New("the client disconnected or is reading too slowly")

// openStream validates a request for events, determines where its stream starts, and sets the response headers. It
// writes nothing, so an error can still become a problem document.
func (s *Server) openStream(w http.ResponseWriter, r *http.Request, a args) (*eventStream, error) {
	who := principalOf(r)
	_ = identifyViewer(r.Context(), who) // a sender that is not a reader gets redacted receipts

	st := &eventStream{
		server:      s,
		lastReadyAt: time.Now(),
		controller:  http.NewResponseController(w),
		w:           w,
		principal:   who,
		kinds:       eventKinds(),
		next:        a.number(fromParam, -1),
		generation:  a[wire.GenerationParam],
	}
	if kinds, given := a[kindsParam]; given {
		st.kinds = strings.Split(kinds, ",")
	}
	if id, given := a[lastEventID]; given {
		index, generation, _ := strings.Cut(id, "@")
		last, _ := strconv.ParseInt(index, 10, 64) // the route has checked the format
		st.next = last + 1
		st.generation = cmp.Or(generation, wire.FirstGeneration)
	}

	if err := s.checkReceivesEntries(r.Context()); err != nil {
		return nil, err
	}

	// Fail now if the node lacks the client's generation, or has pruned the first entry. Once the stream has begun,
	// the status can no longer be set.
	if _, err := s.withViewInSlot(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		if st.next < 0 {
			st.next = v.size
		}
		st.generation = cmp.Or(st.generation, v.generations.ID())
		w.Header().Set(wire.HeaderGeneration, v.generations.ID())
		_, err := v.restoredSince(st.generation)
		if err == nil && st.next < v.first && st.wants(wire.EventReceipt) {
			_, err = v.Ledger().Entry(st.next)
		}
		return &reply{}, err
	}); err != nil {
		return nil, err
	}

	h := w.Header()
	h.Set("Content-Type", wire.MediaEvents)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Accel-Buffering", "no") // otherwise, proxies delay the events
	return st, nil
}

// checkReceivesEntries returns an error if this node is not ready, and so may miss new entries. A client cannot
// distinguish that from an idle region, so it must be told to use another node.
func (s *Server) checkReceivesEntries(ctx context.Context) error {
	if err := s.backend.Ready(ctx); err != nil {
		return &UnavailableError{Reason: "This node would miss new entries: " + err.Error()}
	}
	return nil
}

// run sends events until ctx ends, the server stops, the node has not been ready for a while, or the client is too
// slow.
func (st *eventStream) run(ctx context.Context) error {
	poll := time.NewTicker(eventPollInterval)
	heartbeat := time.NewTicker(wire.HeartbeatInterval)
	defer poll.Stop()
	defer heartbeat.Stop()

	fmt.Fprintf(&st.buf, "retry: %d\n", eventRetryMillis)
	if st.next > 0 { // so that a client that reconnects before the first receipt misses none
		fmt.Fprintf(&st.buf, "id: %s\n", st.eventID(st.next-1))
	}

	st.buf.WriteByte('\n')
	for {
		// Get the channel before reading, so that no change after the read is missed.
		changed := st.server.backend.Changed()
		more, err := st.bufferEvents(ctx)
		if err != nil {
			return err
		}
		if err := st.flush(); err != nil {
			return err
		}

		// More receipts are pending, so skip the wait, but still stop with the request or the server.
		if more {
			if ctx.Err() != nil || st.server.draining.Load() {
				return nil
			}
			continue
		}

		select {
		case <-ctx.Done():
			return nil
		case <-st.server.stopping:
			return nil
		case <-changed:
			st.server.awaitChange(ctx, changed)
		case <-poll.C:
			if err := st.checkReady(ctx); err != nil {
				return err
			}
		case <-heartbeat.C:
			st.buf.WriteString(": beat\n\n")
		}
	}
}

// checkReady returns an error if the node has not been ready for unreadyMax.
func (st *eventStream) checkReady(ctx context.Context) error {
	err := st.server.backend.Ready(ctx)
	if err == nil {
		st.lastReadyAt = time.Now()
	}
	if time.Since(st.lastReadyAt) < unreadyMax {
		return nil
	}
	return err
}

// bufferEvents writes pending events to the buffer. It reports whether more receipts are pending.
func (st *eventStream) bufferEvents(ctx context.Context) (more bool, err error) {
	// Send all receipts first, because a certificate event may cover them.
	more, err = st.bufferReceipts(ctx)
	if more || err != nil {
		return more, err
	}

	current, err := st.server.backend.EventSnapshot(ctx)
	if err != nil {
		return false, ignoreUnavailable(err)
	}

	st.bufferCertificates(current.Attested)
	st.bufferLocalMode(current.Local)
	st.bufferAlarms(current.Alarms)
	st.lastSent.Alarms = current.Alarms
	return false, nil
}

// ignoreUnavailable returns nil for an [UnavailableError], such as while the state is being replaced, so that the
// stream stays open and polls again. It wraps any other error.
func ignoreUnavailable(err error) error {
	if _, ok := errors.AsType[*UnavailableError](err); ok || err == nil {
		return nil
	}
	return fmt.Errorf("poll for events: %w", err)
}

// wants reports whether the client has subscribed to a kind of event. Every client gets "restored" events.
func (st *eventStream) wants(kind string) bool {
	return kind == wire.EventRestored || slices.Contains(st.kinds, kind)
}

// eventID returns the event ID for an entry: its index, followed by "@" and the generation if the region was recovered.
// It returns "" for a negative index.
func (st *eventStream) eventID(index int64) string {
	switch {
	case index < 0:
		return ""
	case st.generation == wire.FirstGeneration:
		return strconv.FormatInt(index, 10)
	}
	return fmt.Sprintf("%d@%s", index, st.generation)
}

// followGeneration handles a recovery of the region. If the view has another generation than the stream, it rewinds the
// stream to the last entry that both share, and writes a "restored" event.
func (st *eventStream) followGeneration(v view) error {
	restored, err := v.restoredSince(st.generation)
	if restored != nil {
		st.next = min(st.next, restored.Continues)
		st.generation = restored.Generation
		st.lastSent.Attested = nil
		st.bufferEvent(wire.EventRestored, st.eventID(st.next-1), restored)
	}
	return err
}

// bufferReceipts writes the receipts of the next page of entries to the buffer, and reports whether more entries
// follow. It closes the view before they are sent.
func (st *eventStream) bufferReceipts(ctx context.Context) (more bool, err error) {
	err = withView(ctx, st.server.backend, Stale, func(v view) error {
		if err := st.followGeneration(v); err != nil || !st.wants(wire.EventReceipt) || st.next >= v.size {
			return err
		}

		// Read the page in one call, because an archive returns only whole tiles.
		entries, err := v.Ledger().Entries(st.next, st.next+eventsPageEntries, eventsPageBytes)
		if err != nil {
			return err
		}
		for _, raw := range entries {
			if err := st.bufferReceipt(v, raw); err != nil {
				return err
			}
			st.next++
		}

		more = st.next < v.size
		return nil
	})
	return more, ignoreUnavailable(err)
}

// bufferReceipt writes the receipt event of an encoded entry, if it has a proof. For an accepted approval or rejection,
// the event also names the call.
func (st *eventStream) bufferReceipt(v view, raw []byte) error {
	entry, err := entry.Parse(raw)
	if err != nil || entry.Envelope == nil {
		return err
	}

	receipt, err := v.currentReceipt(entry, st.principal)
	if err != nil {
		return err
	}

	event := wire.ReceiptEvent{Receipt: *receipt}
	isDecision := receipt.Action == action.ApprovalGrant || receipt.Action == action.ApprovalEnd
	if isDecision && receipt.Accepted() {
		event.Call = entry.Envelope.Payload.Data.At("call").String()
	}
	st.bufferEvent(wire.EventReceipt, st.eventID(entry.Index), &event)
	return nil
}

// bufferCertificates writes an event for each region whose attested size is new or has grown.
func (st *eventStream) bufferCertificates(current []wire.CertificateEvent) {
	for _, c := range current {
		at := slices.IndexFunc(st.lastSent.Attested, func(t wire.CertificateEvent) bool { return t.Region == c.Region })
		switch {
		case at < 0:
			st.lastSent.Attested = append(st.lastSent.Attested, c)
		case st.lastSent.Attested[at].Size >= c.Size:
			continue
		default:
			st.lastSent.Attested[at].Size = c.Size
		}
		st.bufferEvent(wire.EventCertificate, "", c)
	}
}

// bufferLocalMode writes an event when the node loses or regains its connection to all other regions.
func (st *eventStream) bufferLocalMode(current wire.LocalEvent) {
	if current.Local != st.lastSent.Local.Local {
		st.lastSent.Local = current
		st.bufferEvent(wire.EventLocal, "", current)
	}
}

// bufferAlarms writes an event for each alarm that is new or has changed, and one with Over set for each that has
// ended. The caller updates lastSent.
func (st *eventStream) bufferAlarms(current []wire.AlarmEvent) {
	for _, a := range current {
		if !slices.Contains(st.lastSent.Alarms, a) {
			st.bufferEvent(wire.EventAlarm, "", a)
		}
	}
	for _, a := range st.lastSent.Alarms {
		if !slices.ContainsFunc(current, func(n wire.AlarmEvent) bool {
			return n.Kind == a.Kind && n.Region == a.Region
		}) {
			a.Over = true
			st.bufferEvent(wire.EventAlarm, "", a)
		}
	}
}

// bufferEvent writes a server-sent event (WHATWG HTML §9.2) to the buffer, if the client wants its kind. The JSON has
// no line breaks, so it fits in one data field.
func (st *eventStream) bufferEvent(kind, id string, data any) {
	if !st.wants(kind) {
		return
	}

	text, err := json.Marshal(data)
	if err != nil {
		panic(err) // strings and finite numbers only
	}
	if id != "" {
		st.buf.WriteString("id: " + id + "\n")
	}

	fmt.Fprintf(&st.buf, "event: %s\ndata: %s\n\n", kind, text)
	st.server.metrics.events.WithLabelValues(kind).Inc()
}

// flush sends the buffer to the client. It returns [errSlowClient] if that takes longer than EventTimeout plus an
// allowance for the buffer's size.
func (st *eventStream) flush() error {
	if st.buf.Len() == 0 {
		return nil
	}

	// This fails only without a connection, as in tests.
	_ = st.controller.SetWriteDeadline(time.Now().Add(st.server.cfg.EventTimeout + progress.Allowance(st.buf.Len())))
	_, err := st.w.Write(st.buf.Bytes()) //nolint:gosec // the content type is set, and browsers may not guess another one
	if err == nil {
		err = st.controller.Flush()
	}

	st.buf.Reset()
	if err != nil {
		st.server.metrics.streamsClosed.Inc()
		return fmt.Errorf("%w: %w", errSlowClient, err)
	}
	return nil
}
