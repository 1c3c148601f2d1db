package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// TestLimitsOfAReport: the longest honest report can be sent like a document, and is accepted. A report with more parts
// is refused.
func TestLimitsOfAReport(t *testing.T) {
	notes := slices.Repeat([]string{strings.Repeat("n", checkpoint.NoteBytesMax)}, federation.RegionsMax*LocksReportedMax)
	names := slices.Repeat([]string{strings.Repeat("r", 64)}, federation.RegionsMax)
	for _, c := range []struct {
		name           string
		notes, pending []string
		ok             bool
	}{
		{"at all limits", notes, names, true},
		{"one checkpoint more", make([]string, len(notes)+1), nil, false},
		{"one origin more", nil, make([]string, len(names)+1), false},
	} {
		text := append(appendStrings([]byte(`{"checkpoints":`), c.notes), `,"complete":true,"pending":`...)
		text = append(appendStrings(text, c.pending), '}')
		_, err := parseReport(2, text)
		if (err == nil) != c.ok || len(text) > federation.DocumentBytesMax {
			t.Errorf("%s: a report of %d bytes: %v, want accepted: %v", c.name, len(text), err, c.ok)
		}
	}
}
