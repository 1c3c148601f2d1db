package documents_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/documents"
)

func TestGenerations_ShareEntries(t *testing.T) {
	twice := documents.Generations{{Kept: 100, SignedMillis: 10}, {Kept: 300, SignedMillis: 20}}
	for name, c := range map[string]struct {
		ledger, reader documents.Generations
		shared         int64 // 0: the ledger is the outdated one
	}{
		"the first generation":      {twice, nil, 100},
		"the generation before":     {twice, twice[:1], 300},
		"the same backup once more": {twice[:1], documents.Generations{{Kept: 100, SignedMillis: 5}}, 100},
		"a lost line of two restores": {
			twice, documents.Generations{{Kept: 40, SignedMillis: 3}, {Kept: 200, SignedMillis: 5}}, 40,
		},
		"a node that is behind":      {twice[:1], twice, 0},
		"a node without any restore": {nil, twice, 0},
	} {
		if shared, ok := c.ledger.Shared(c.reader.ID()); shared != c.shared || ok != (c.shared > 0) {
			t.Errorf("%s: %d entries, %v; want %d", name, shared, ok, c.shared)
		}
	}

	for index, want := range map[int64]string{99: documents.FirstGeneration, 100: "100-10", 299: "100-10", 300: "100-20"} {
		if got := twice.Of(index); got != want {
			t.Errorf("entry %d is of generation %s, want %s", index, got, want)
		}
	}
}
