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
	eventsPage      = 100 // entries that are read for one write
	eventsPageBytes = 1 << 20
	// outlookInterval is how often a stream checks for events that do not come from the ledger.
	outlookInterval = time.Second
	// unreadyMax is how long a stream stays open on a node that is not ready. An election takes less.
	unreadyMax = 5 * time.Second
	// eventRetryMillis is how long a browser waits before it connects again.
	eventRetryMillis = 2000
	lastEventID      = "Last-Event-ID"
	kindsParam       = "kinds"
)

func eventKinds() []string {
	return []string{wire.EventReceipt, wire.EventCertificate, wire.EventLocal, wire.EventAlarm}
}

// events streams events until the client disconnects or the server stops.
//
// A stream has no queue. It stores the next entry and the last values that it sent, and looks for changes. So a slow
// client misses no receipt and needs no memory. A client that takes longer than EventTimeout is disconnected, and can
// continue with the last id that it received.
func (s *Server) events(w http.ResponseWriter, r *http.Request, a args) error {
	st, err := s.openStream(w, r, a)
	if err != nil || r.Method == http.MethodHead {
		return err
	}

	release, err := s.streams.take(r.Context())
	if err != nil {
		return err
	}
	defer release()

	if err := st.run(r.Context()); err != nil {
		s.cfg.Log.Debug("event stream ended", "from", r.RemoteAddr, "cause", err)
	}
	return nil
}

type stream struct {
	server     *Server
	to         *http.ResponseController
	w          http.ResponseWriter
	who        *auth.Principal
	kinds      []string
	next       int64  // next entry to send
	generation string // in which next is valid
	told       wire.EventSnapshot
	readyAt    time.Time // when the node was last seen to be ready
	buf        bytes.Buffer
}

var errSlow = errors.New("the client disconnected or is reading too slowly")

func (s *Server) openStream(w http.ResponseWriter, r *http.Request, a args) (*stream, error) {
	who := principalOf(r)
	_ = identifyViewer(r.Context(), who) // others get receipts with less in them

	st := &stream{
		server:     s,
		readyAt:    time.Now(),
		to:         http.NewResponseController(w),
		w:          w,
		who:        who,
		kinds:      eventKinds(),
		next:       a.number(fromParam, -1),
		generation: a[wire.GenerationParam],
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

	if err := s.checkCurrent(r.Context()); err != nil {
		return nil, err
	}

	// Return an error before the stream begins.
	if _, err := s.workView(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		if st.next < 0 {
			st.next = v.size
		}
		st.generation = cmp.Or(st.generation, v.generations.ID())
		w.Header().Set(wire.HeaderGeneration, v.generations.ID())
		_, err := v.since(st.generation)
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

// checkCurrent returns an error if this node may not receive new entries. A client cannot tell that from a quiet
// region, so it must ask another node.
func (s *Server) checkCurrent(ctx context.Context) error {
	if err := s.backend.Ready(ctx); err != nil {
		return &UnavailableError{Reason: "This node would miss new entries: " + err.Error()}
	}
	return nil
}

// run sends events until the context ends, the server stops or is cut off, or the client is too slow.
func (st *stream) run(ctx context.Context) error {
	look := time.NewTicker(outlookInterval)
	beat := time.NewTicker(wire.HeartbeatInterval)
	defer look.Stop()
	defer beat.Stop()

	fmt.Fprintf(&st.buf, "retry: %d\n", eventRetryMillis)
	if st.next > 0 { // so that a client that reconnects before the first receipt misses none
		fmt.Fprintf(&st.buf, "id: %s\n", st.id(st.next-1))
	}

	st.buf.WriteByte('\n')
	for {
		changed := st.server.backend.Changed()
		more, err := st.look(ctx)
		if err != nil {
			return err
		}
		if err := st.send(); err != nil {
			return err
		}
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
			st.server.pause(ctx, changed)
		case <-look.C:
			if err := st.checkReady(ctx); err != nil {
				return err
			}
		case <-beat.C:
			st.buf.WriteString(": beat\n\n")
		}
	}
}

// checkReady returns an error if the node has not been ready for unreadyMax.
func (st *stream) checkReady(ctx context.Context) error {
	err := st.server.backend.Ready(ctx)
	if err == nil {
		st.readyAt = time.Now()
	}
	if time.Since(st.readyAt) < unreadyMax {
		return nil
	}
	return err
}

// look writes pending events to the buffer. It reports whether there are more.
func (st *stream) look(ctx context.Context) (more bool, err error) {
	more, err = st.receipts(ctx)
	if more || err != nil {
		return more, err
	}

	now, err := st.server.backend.EventSnapshot(ctx)
	if err != nil {
		return false, temporary(err)
	}

	st.certificates(now.Attested)
	st.local(now.Local)
	st.alarms(now.Alarms)
	st.told.Alarms = now.Alarms
	return false, nil
}

// temporary returns nil for errors that may disappear, such as a state that is being replaced.
func temporary(err error) error {
	if _, ok := errors.AsType[*UnavailableError](err); ok || err == nil {
		return nil
	}
	return fmt.Errorf("poll for events: %w", err)
}

func (st *stream) wants(kind string) bool {
	return kind == wire.EventRestored || slices.Contains(st.kinds, kind)
}

// id returns the id of the event of an entry, or "" before the first entry.
func (st *stream) id(index int64) string {
	switch {
	case index < 0:
		return ""
	case st.generation == wire.FirstGeneration:
		return strconv.FormatInt(index, 10)
	}
	return fmt.Sprintf("%d@%s", index, st.generation)
}

// follow tells the client if the ledger is of another generation than the stream, and goes back to where it continues.
func (st *stream) follow(v view) error {
	restored, err := v.since(st.generation)
	if restored != nil {
		st.next = min(st.next, restored.Continues)
		st.generation = restored.Generation
		st.told.Attested = nil
		st.event(wire.EventRestored, st.id(st.next-1), restored)
	}
	return err
}

// receipts writes the receipts of the next entries. It closes the view before they are sent.
func (st *stream) receipts(ctx context.Context) (more bool, err error) {
	err = withView(ctx, st.server.backend, Stale, func(v view) error {
		if err := st.follow(v); err != nil || !st.wants(wire.EventReceipt) || st.next >= v.size {
			return err
		}

		// They are read together, because an archive gives only whole tiles.
		entries, err := v.Ledger().Entries(st.next, st.next+eventsPage, eventsPageBytes)
		if err != nil {
			return err
		}
		for _, text := range entries {
			if err := st.receipt(v, text); err != nil {
				return err
			}
			st.next++
		}

		more = st.next < v.size
		return nil
	})
	return more, temporary(err)
}

// receipt writes the receipt of an entry, if it has a proof.
func (st *stream) receipt(v view, text []byte) error {
	entry, err := entry.Parse(text)
	if err != nil || entry.Envelope == nil {
		return err
	}

	receipt, err := v.receipt(entry, st.who)
	if err != nil {
		return err
	}

	event := wire.ReceiptEvent{Receipt: *receipt}
	decides := receipt.Action == action.ApprovalGrant || receipt.Action == action.ApprovalEnd
	if decides && receipt.Accepted() {
		event.Call = entry.Envelope.Payload.Data.At("call").String()
	}
	st.event(wire.EventReceipt, st.id(entry.Index), &event)
	return nil
}

func (st *stream) certificates(now []wire.CertificateEvent) {
	for _, c := range now {
		at := slices.IndexFunc(st.told.Attested, func(t wire.CertificateEvent) bool { return t.Region == c.Region })
		switch {
		case at < 0:
			st.told.Attested = append(st.told.Attested, c)
		case st.told.Attested[at].Size >= c.Size:
			continue
		default:
			st.told.Attested[at].Size = c.Size
		}
		st.event(wire.EventCertificate, "", c)
	}
}

// local reports when other regions can no longer be reached, or again.
func (st *stream) local(now wire.LocalEvent) {
	if now.Local != st.told.Local.Local {
		st.told.Local = now
		st.event(wire.EventLocal, "", now)
	}
}

func (st *stream) alarms(now []wire.AlarmEvent) {
	for _, a := range now {
		if !slices.Contains(st.told.Alarms, a) {
			st.event(wire.EventAlarm, "", a)
		}
	}
	for _, a := range st.told.Alarms {
		if !slices.ContainsFunc(now, func(n wire.AlarmEvent) bool { return n.Kind == a.Kind && n.Region == a.Region }) {
			a.Over = true
			st.event(wire.EventAlarm, "", a)
		}
	}
}

// event writes an event (WHATWG HTML §9.2) if the client wants its kind. The JSON has no line breaks.
func (st *stream) event(kind, id string, data any) {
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

func (st *stream) send() error {
	if st.buf.Len() == 0 {
		return nil
	}

	// This fails only without a connection, as in tests.
	_ = st.to.SetWriteDeadline(time.Now().Add(st.server.cfg.EventTimeout + progress.Allowance(st.buf.Len())))
	_, err := st.w.Write(st.buf.Bytes()) //nolint:gosec // the content type is set, and browsers may not guess another one
	if err == nil {
		err = st.to.Flush()
	}

	st.buf.Reset()
	if err != nil {
		st.server.metrics.cut.Inc()
		return fmt.Errorf("%w: %w", errSlow, err)
	}
	return nil
}
