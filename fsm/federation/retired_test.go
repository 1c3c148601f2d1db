package federation_test

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestRetiredKeys(t *testing.T) {
	first := fsmtest.New(1, 3).Document
	if bytes.Contains(first.Canonical(), []byte("retired")) {
		t.Error("an empty list is in the canonical form")
	}
	if _, err := federation.Parse(bytes.Replace(first.Canonical(), []byte(`"voters":`), []byte(`"retired":[],"voters":`), 1)); err == nil {
		t.Error("an empty list was parsed")
	}

	founder := first.Regions[0].Voters[0].NodeKey
	second := first.Next()
	second.Regions[0].Retired = []federation.Key{founder}
	second, err := federation.Parse(second.Canonical())
	if err != nil || !second.Regions[0].IsRetired(founder) || len(first.ChangedRegions(second)) != 1 {
		t.Fatalf("a founder is not retired by a change of its region: %v", err)
	}

	full := []federation.Key{founder}
	for i := range federation.RetiredMax {
		full = append(full, federation.Key{1, byte(i), byte(i >> 8)})
	}

	for name, c := range map[string]struct {
		retired []federation.Key
		want    string
	}{
		"at the limit":    {full[:federation.RetiredMax], "<nil>"},
		"above the limit": {full, "at most 1024"},
		"twice":           {[]federation.Key{founder, founder}, "retired already"},
		"an operator":     {[]federation.Key{founder, first.Regions[0].Operators[0]}, "not the key of a node"},
		"taken back":      {nil, "never returns"},
		"exchanged":       {full[1:2], "never returns"},
	} {
		next := second.Next()
		next.Regions[0].Retired = c.retired
		if got := fmt.Sprint(cmp.Or(next.Check(), second.CheckSuccessor(next))); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
