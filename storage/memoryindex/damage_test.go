package memoryindex

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/damage"
)

// readEverything returns the results of searches and lookups, as JSON.
func (f *fixture) readEverything() (string, error) {
	ctx, size := f.t.Context(), int64(len(f.ledger))
	var results []any
	var errs []error
	for _, text := range []string{"", "region", "voter backup", "the"} {
		found, _, err := f.Search(ctx, allScopes, Query{Text: text, Size: size}, startTime)
		results = append(results, found)
		errs = append(errs, err)
	}
	for id := 10; id < 80; id++ {
		_, history, err := f.Get(ctx, size, allScopes, fmt.Sprint(id))
		results = append(results, history)
		errs = append(errs, err)
	}
	return string(check.Must(json.Marshal(results))), errors.Join(errs...)
}

func TestIndex_DamageGivesTrueAnswers(t *testing.T) {
	random := rand.New(rand.NewPCG(check.Seed(t), 0))
	f := newFixture(t, Options{})
	f.add(randomNotes(random, 40)...)
	f.reopen(Options{})
	earlier := check.Must(os.ReadFile(f.path))

	f.add(randomNotes(random, 40)...)
	f.forget("17")
	want := check.Must(f.readEverything())
	f.must(f.Close())

	rebuilds := 0
	for _, c := range damage.Cases(t, random, f.path, check.ByTier(20, 400), earlier) {
		f.open(filepath.Join(c.Apply(t), "memory.db"), Options{})
		got, err := f.readEverything()
		if errors.Is(err, ErrRestarted) {
			rebuilds++
			f.applyEntries()
			got, err = f.readEverything()
		}
		if err != nil || got != want {
			t.Errorf("%s: the error is %v, and the answers are true: %t", c.Title, err, got == want)
		}
		f.must(f.Close())
	}
	if rebuilds == 0 {
		t.Error("no read has found damage")
	}
}
