package federation_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/federation"
)

func TestCheckpointGap(t *testing.T) {
	for _, c := range []struct {
		regions int
		setting int64
		want    time.Duration
	}{
		{1, 0, 5 * time.Millisecond},
		{4, 0, 5 * time.Millisecond},
		{10, 0, 15 * time.Millisecond},
		{33, 0, 50 * time.Millisecond},
		{federation.RegionsMax, 0, 50 * time.Millisecond},
		{4, 250, 250 * time.Millisecond},
		{33, 10, 10 * time.Millisecond},
	} {
		doc := &federation.Document{Regions: make([]federation.Region, c.regions)}
		doc.Constitution.Limits.CheckpointGapMillis = c.setting
		if got := doc.CheckpointGap(); got != c.want {
			t.Errorf("%d regions with checkpoint_gap_ms %d: got %v, want %v", c.regions, c.setting, got, c.want)
		}
	}
}
