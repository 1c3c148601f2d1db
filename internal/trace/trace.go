// Package trace records the duration of the steps of a traced proof, as OpenTelemetry spans.
//
// A client traces a proof by sending it with the header traceparent (https://www.w3.org/TR/trace-context). Other proofs
// are not recorded, and neither is anything without a [Recorder]. Package storage/otlp exports the spans.
package trace

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/pci"
)

// Header is the name of the HTTP header with a [Context].
const Header = "Traceparent"

// spansMax limits the spans that wait to be exported. Further ones are dropped.
const spansMax = 8192

// Context identifies a step of a trace. The zero value means that there is no trace.
type Context struct {
	Trace [16]byte
	Span  [8]byte
}

// Parse reads a header. It returns the zero value if the header is not valid, or if the client does not record the
// trace.
func Parse(header string) (c Context) {
	parts := strings.Split(header, "-")
	var flags [1]byte
	if len(parts) < 4 || len(parts[0]) != 2 || parts[0] == "ff" || parts[0] == "00" && len(parts) != 4 ||
		!pci.DecodeHex(c.Trace[:], parts[1]) || !pci.DecodeHex(c.Span[:], parts[2]) || !pci.DecodeHex(flags[:], parts[3]) ||
		flags[0]&1 == 0 || c.Trace == [16]byte{} || c.Span == [8]byte{} {
		return Context{}
	}
	return c
}

// String returns the header's value.
func (c Context) String() string {
	return "00-" + hex.EncodeToString(c.Trace[:]) + "-" + hex.EncodeToString(c.Span[:]) + "-01"
}

// IsZero reports whether there is no trace.
func (c Context) IsZero() bool { return c.Trace == [16]byte{} }

type contextKey struct{}

// With returns a context for work that is part of a step.
func With(ctx context.Context, c Context) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// From returns the step in a context.
func From(ctx context.Context) Context {
	c, _ := ctx.Value(contextKey{}).(Context)
	return c
}

// Span is a recorded step.
type Span struct {
	Context
	Parent     [8]byte
	Name       string
	Server     bool // answers a request from outside
	Begin, End time.Time
	Fault      string // error message, or ""
	Attributes []Attribute
}

// Attribute is an attribute of a span. Value is a string or an int64.
type Attribute struct {
	Name  string
	Value any
}

// Begin starts a step within another one.
func Begin(parent Context, name string) *Span {
	s := &Span{Context: Context{Trace: parent.Trace}, Parent: parent.Span, Name: name, Begin: time.Now()}
	_, _ = rand.Read(s.Span[:]) // never fails
	return s
}

// Set adds an attribute.
func (s *Span) Set(name string, value any) {
	s.Attributes = append(s.Attributes, Attribute{name, value})
}

// Recorder holds the spans that wait to be exported. A nil Recorder records nothing.
type Recorder struct {
	Dropped atomic.Int64 // number of spans dropped because too many waited

	mu    sync.Mutex
	spans []*Span
}

// Step records a step that has begun and ended.
func (r *Recorder) Step(parent Context, name string, begin, end time.Time) {
	s := Begin(parent, name)
	s.Begin = begin
	r.EndAt(s, end)
}

// EndAt records a step that ended at a given time.
func (r *Recorder) EndAt(s *Span, end time.Time) {
	if r == nil {
		return
	}
	s.End = end
	r.add(s)
}

// End records a step that ends now.
func (r *Recorder) End(s *Span, err error) {
	if err != nil {
		s.Fault = err.Error()
	}
	r.EndAt(s, time.Now())
}

func (r *Recorder) add(s *Span) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.spans) >= spansMax {
		r.Dropped.Add(1)
		return
	}
	r.spans = append(r.spans, s)
}

// Take removes and returns the oldest spans, at most the given number.
func (r *Recorder) Take(most int) []*Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := min(most, len(r.spans))
	taken := slices.Clone(r.spans[:n])
	r.spans = slices.Delete(r.spans, 0, n)
	return taken
}
