package attestation_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// TestParseReport_EnforcesLimits: the longest honest report can be sent like a document, and is accepted. A report with more parts
// is rejected.
func TestParseReport_EnforcesLimits(t *testing.T) {
	longest := checkpoint.TreeHead{Size: merkle.SizeMax}.String()
	for _, c := range []struct {
		name           string
		locks, pending int
		head           string
		ok             bool
	}{
		{"at all limits", federation.RegionsMax, federation.RegionsMax, longest, true},
		{"one lock more", federation.RegionsMax + 1, 0, longest, false},
		{"one origin more", 0, federation.RegionsMax + 1, longest, false},
		{"a negative size", 1, 0, "-" + longest, false},
	} {
		locks := map[string]string{}
		for i := range c.locks {
			locks[fmt.Sprintf("%063d", i)] = c.head
		}
		text, err := json.Marshal(map[string]any{"locks": locks, "pending": make([]string, c.pending)})
		if err != nil {
			t.Fatal(err)
		}

		_, err = attestation.ParseReport(2, text)
		if (err == nil) != c.ok || len(text) > federation.DocumentBytesMax {
			t.Errorf("%s: a report of %d bytes: %v, want accepted: %v", c.name, len(text), err, c.ok)
		}
	}
}
