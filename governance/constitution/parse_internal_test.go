package constitution

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestParse_Finders(t *testing.T) {
	parseWith := func(finders ...string) (*Constitution, error) {
		return Parse(fmt.Appendf(nil, "version: %d\nextends: default\nfinders: [%s]", Version, strings.Join(finders, ",")))
	}

	var keys []string
	for i := range FindersMax + 1 {
		keys = append(keys, fmt.Sprintf("f%063x", i))
	}

	parsed, err := parseWith(keys[1:]...)
	if err == nil {
		parsed, err = ParseCanonical(parsed.Canonical())
	}
	if err != nil || !slices.Equal(parsed.Finders, keys[1:]) {
		t.Errorf("the canonical form has lost finders (%v), want all %d", err, FindersMax)
	}

	for _, invalid := range [][]string{keys, {"eu.finder"}} {
		if _, err := parseWith(invalid...); err == nil {
			t.Errorf("the finders %v were accepted, want a problem", invalid)
		}
	}
}
