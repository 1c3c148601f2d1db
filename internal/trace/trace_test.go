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
		if c.IsZero() == want || want && !strings.HasPrefix(c.String(), "00-"+id+"-"+span+"-") {
			t.Errorf("%q is read as %v, want that it is valid: %v", header, c, want)
		}
	}
}

func TestRecorder(t *testing.T) {
	parent := Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	var none *Recorder
	none.End(Begin(parent, "x"), nil) // a nil Recorder records nothing
	r := new(Recorder)
	for range spansMax + 3 {
		r.End(Begin(parent, "x"), errors.New("why"))
	}

	if r.Dropped.Load() != 3 {
		t.Errorf("%v spans were dropped, want 3", r.Dropped.Load())
	}

	first, rest := r.Take(10), r.Take(spansMax)
	if len(first) != 10 || len(rest) != spansMax-10 || len(r.Take(1)) != 0 {
		t.Errorf("%d spans, then %d", len(first), len(rest))
	}
	if s := first[0]; s.Trace != parent.Trace || s.Parent != parent.Span || s.Span == first[1].Span || s.Fault != "why" || s.End.Before(s.Begin) {
		t.Errorf("%+v", s)
	}
}
