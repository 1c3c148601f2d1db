package constitution

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestParse_ReportsOnlyFirstProblems(t *testing.T) {
	for _, keys := range []int{problemsMax, problemsMax + 1, 20_000} {
		text := []byte("rules: []\n")
		for i := range keys {
			text = fmt.Appendf(text, "k%d: 1\n", i)
		}

		_, ofConstitution := Parse(append([]byte("version: 1\nextends: default\n"), text...))
		_, ofLayer := ParseLayer(text, effect.RegionLayer, nil)
		for _, err := range []error{ofConstitution, ofLayer} {
			problems, _ := errors.AsType[Problems](err)
			check.Equal(t, len(problems), problemsMax)
			check.Equal(t, strings.Contains(problems.Error(), "not shown"), keys > problemsMax)
		}
	}
}
