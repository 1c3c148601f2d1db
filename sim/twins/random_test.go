package twins

import (
	"slices"
	"strings"
	"testing"
)

func TestRandomSchedule_IsValidAndUsesEveryKeyword(t *testing.T) {
	unused := keywords()
	delete(unused, "history") // a longer history only makes a run slower

	for seed := range uint64(1000) {
		schedule := RandomSchedule(seed)
		if again := RandomSchedule(seed); !slices.Equal(schedule, again) {
			t.Fatalf("seed %d gives %q, and then %q", seed, schedule, again)
		}
		if _, err := ParseSchedule(schedule.String()); err != nil {
			t.Fatalf("seed %d gives %q: %v", seed, schedule, err)
		}

		for _, word := range schedule {
			name, _, _ := strings.Cut(word, ":")
			delete(unused, name)
		}
	}

	for name := range unused {
		t.Errorf("no schedule has the word %s", name)
	}
}
