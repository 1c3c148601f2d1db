package operate

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
)

// TestRegionChanges: whoever approves a document learns that a region has new keys, and how much of its ledger may be
// lost.
func TestRegionChanges(t *testing.T) {
	of := func(r federation.Region) *federation.Document {
		r.Name = "eu"
		return &federation.Document{Regions: []federation.Region{r}}
	}
	for want, next := range map[string]federation.Region{
		"eu: gets new keys": {CosignKey: federation.Key{1}},
		"eu: returns with new keys and a new ledger; may change or drop 90 known entries, of which at least 85 are attested": {Generation: 2},
		"eu: returns with new keys and the first 90 entries of its ledger": {
			Generation: 2,
			Keeps:      federation.LedgerPrefix{Entries: 90},
		},
		"eu: returns with new keys and the first 70 entries of its ledger; may change or drop 20 known entries, of which at least 15 are attested": {
			Generation: 2, Keeps: federation.LedgerPrefix{Entries: 70},
		},
	} {
		if next.Generation > 0 {
			want += "; your voters set their mirror of it aside, and keep that for their retention period"
		}
		if got := RegionChanges(of(federation.Region{}), of(next), map[string]Mirror{"eu": {Entries: 90, Certified: 85}}); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
