package trace

import (
	"errors"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	const id, span = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	for header, want := range map[string]bool{
		"00-" + id + "-" + span + "-01":                      true,
		"00-" + id + "-" + span + "-03":                      true,
		"01-" + id + "-" + span + "-01-later":                true, // a later version may add parts
		"00-" + id + "-" + span + "-01-later":                false,
		"00-" + id + "-" + span + "-00":                      false, // not recorded
		"ff-" + id + "-" + span + "-01":                      false,
		"00-" + strings.ToUpper(id) + "-" + span + "-01":     false,
		"00-" + strings.Repeat("0", 32) + "-" + span + "-01": false,
		"00-" + id + "-" + strings.Repeat("0", 16) + "-01":   false,
		"00-" + id + "-" + span:                              false,
		"":                                                   false,
	} {
		c := Parse(header)
		same := c.TraceID().String() == id && c.SpanID().String() == span
		if c.IsValid() != want || same != want {
			t.Errorf("%q is read as %v, want that it is valid: %v", header, c, want)
		}
	}
}

func TestRecorder(t *testing.T) {
	parent := Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	r := NewRecorder()
	for range spansMax + 3 {
		End(r.Begin(parent, "x"), errors.New("why"))
	}

	if r.Dropped.Load() != 3 {
		t.Errorf("%v spans were dropped, want 3", r.Dropped.Load())
	}

	first, rest := r.Take(10), r.Take(spansMax)
	if len(first) != 10 || len(rest) != spansMax-10 || len(r.Take(1)) != 0 {
		t.Errorf("took %d spans, then %d; want 10, then all the other %d", len(first), len(rest), spansMax-10)
	}
	if span := first[0]; !span.Parent().Equal(parent) || span.Status().Description != "why" {
		t.Errorf("a failed step has the parent %v and the status %v, want %v and why", span.Parent(), span.Status(), parent)
	}
}
