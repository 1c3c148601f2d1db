package federation_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

// TestRecoveryOfTheOnlyRegion: a recovered ledger may differ from the earlier one, so nothing that signed the earlier
// one may remain.
func TestRecoveryOfTheOnlyRegion(t *testing.T) {
	was := fsmtest.New(1, 3).Document
	for want, change := range map[string]func(d *federation.Document, r *federation.Region){
		"<nil>": func(*federation.Document, *federation.Region) {},
		"only region": func(d *federation.Document, r *federation.Region) {
			d.Regions = append(d.Regions, *r)
		},
		"must have that generation": func(_ *federation.Document, r *federation.Region) { r.Generation = 0 },
		"reuses a key": func(_ *federation.Document, r *federation.Region) {
			r.LogKey = was.Regions[0].LogKey
		},
		"new keys are required": func(_ *federation.Document, r *federation.Region) {
			r.CosignKey = was.Regions[0].CosignKey
		},
		"sets keeps": func(_ *federation.Document, r *federation.Region) { r.Keeps.Entries = 1 },
		"cannot have former_log_keys": func(_ *federation.Document, r *federation.Region) {
			r.FormerLogKeys = make([]federation.FormerKey, 1)
		},
	} {
		next, r := *was, was.Regions[0]
		next.Version, next.Previous = was.Version+1, was.Digest()
		r.Generation, r.LogKey, r.CosignKey = next.Version, fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public()
		next.Regions = []federation.Region{r}
		change(&next, &next.Regions[0])
		if err := was.CheckRecovery(&next); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
