package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// TestReportOfALeaverFitsInACommand: a command that cannot be decoded stops every voter, so a region that is removed must not be able to cause one.
func TestReportOfALeaverFitsInACommand(t *testing.T) {
	enc, err := newEncoding()
	if err != nil {
		t.Fatal(err)
	}
	notes := slices.Repeat([]string{strings.Repeat("n", checkpoint.NoteBytesMax)}, federation.RegionsMax*LocksReportedMax)
	names := slices.Repeat([]string{strings.Repeat("r", 64)}, federation.RegionsMax)
	for _, c := range []struct {
		name           string
		notes, pending []string
		ok             bool
	}{
		{"at all limits", notes, names, true},
		{"one byte more", notes, append(slices.Clone(names[1:]), names[0]+"r"), false},
		{"one checkpoint more", make([]string, len(notes)+1), nil, false},
		{"one origin more", nil, make([]string, len(names)+1), false},
		{"more checkpoints than the decoder accepts", make([]string, 1<<16+1), nil, false},
	} {
		text := append(appendStrings([]byte(`{"checkpoints":`), c.notes), `,"complete":true,"pending":`...)
		text = append(appendStrings(text, c.pending), '}')
		report, err := parseReport(2, text)
		if (err == nil) != c.ok || len(text) > federation.DocumentBytesMax {
			t.Errorf("%s: a report of %d bytes: %v, want accepted: %v", c.name, len(text), err, c.ok)
		}
		payload := mustMarshal(documentCommand{Document: make([]byte, federation.DocumentBytesMax), Leaver: report})
		if err := enc.dec.Unmarshal(payload, &documentCommand{}); err != nil || len(payload) > commandBytesMax-64<<10 { // room for the endorsements
			t.Errorf("%s: a command of %d bytes: %v", c.name, len(payload), err)
		}
	}
}
