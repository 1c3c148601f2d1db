package effect_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func TestLabels_EnforceCountLimit(t *testing.T) {
	e := effect.UnknownTool()
	for count := 1; count <= effect.LabelsMax+1; count++ {
		e.Labels = e.Labels.Union(effect.Labels(fmt.Sprint(count)))
		text, _ := json.Marshal(e)
		_, err := readEffectList(t, `{"effects":[`+string(text)+`]}`)

		valid := count <= effect.LabelsMax
		if (err == nil) != valid || (e.Validate() == nil) != valid {
			t.Errorf("%d labels: Read says %v, Validate says %v; want valid = %t", count, err, e.Validate(), valid)
		}
	}
}

func FuzzLabels(f *testing.F) {
	for _, seed := range []string{`["b","a","b"]`, `["a b"]`, `[""]`, `null`, `"a"`} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		var labels, again effect.Labels
		if json.Unmarshal(text, &labels) != nil {
			return
		}

		written, _ := json.Marshal(labels)
		if err := json.Unmarshal(written, &again); err != nil || again != labels {
			t.Errorf("%q was read as %q, and then as %q: %v", text, labels, again, err)
		}
	})
}
