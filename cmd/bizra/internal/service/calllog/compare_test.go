package calllog

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCompare_ToleratesPrunedProofs(t *testing.T) {
	check.E2E(t)
	ctx := t.Context()
	days := []int{256, 1, 1, 1, 1}
	voter := must(nodetest.StartWith(ctx, nodetest.Options{DaysAgo: len(days), Configure: func(cfg *node.Config) {
		cfg.Keep = 2
		cfg.Archive = retention.NoArchive
	}}, fsmtest.ShortHistory))
	defer voter.Stop()

	for _, entries := range days {
		must(voter.PassDay(ctx, entries))
	}
	region := must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer region.Close()

	proofs := 0
	for _, err := range proofsOf(ctx, region, "") {
		if err != nil {
			t.Fatalf("the comparison with the log fails after %d proofs: %v", proofs, err)
		}
		proofs++
	}
	if proofs == 0 || proofs >= days[0] {
		t.Errorf("the comparison reads %d proofs, want those after the cut", proofs)
	}

	for entry, pruned := range map[int64]bool{5: true, 257: false} {
		details := Details{Call: &wire.Call{Entry: &entry, Digest: strings.Repeat("ab", 32)}}
		details.AddAttestation(ctx, region)
		if details.Pruned != pruned || details.Earlier == pruned {
			t.Errorf("an unknown proof in entry %d has %+v, want Pruned %t", entry, details, pruned)
		}
	}
}
