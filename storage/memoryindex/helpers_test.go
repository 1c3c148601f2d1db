package memoryindex

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

var startTime = time.Date(2026, 3, 9, 12, 0, 0, 0, time.UTC)

func allScopes(string) bool { return true }

func onlyScope(key string) func(string) bool { return func(k string) bool { return k == key } }

// A fixture is an index and the ledger that feeds it.
type fixture struct {
	*Index
	t      testing.TB
	ledger []func(*Tx) error
}

func newFixture(t testing.TB, options Options) *fixture {
	f := &fixture{t: t}
	f.open(filepath.Join(t.TempDir(), "memory.db"), options)
	t.Cleanup(func() { f.Close() })
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) open(path string, options Options) {
	var err error
	f.Index, err = Open(f.t.Context(), path, options)
	f.must(err)
}

func (f *fixture) reopen(options Options) {
	f.must(f.Close())
	f.open(f.path, options)
}

// applyEntries adds entries to the ledger, and applies all that the index lacks.
func (f *fixture) applyEntries(entries ...func(*Tx) error) {
	f.t.Helper()
	f.ledger = append(f.ledger, entries...)
	from, err := f.Position(f.t.Context())
	f.must(err)
	f.must(f.Update(f.t.Context(), from, int64(len(f.ledger)), func(tx *Tx) (err error) {
		for _, apply := range f.ledger[from:] {
			err = errors.Join(err, apply(tx))
		}
		return err
	}))
}

// add stores memories. By default their id is their position, and they are an hour apart.
func (f *fixture) add(memories ...Memory) {
	f.t.Helper()
	for _, m := range memories {
		m.Index = int64(len(f.ledger))
		if m.ID == "" {
			m.ID = fmt.Sprint(m.Index)
		}
		if m.Time == 0 {
			m.Time = startTime.Add(time.Duration(m.Index) * time.Hour).UnixMilli()
		}
		f.ledger = append(f.ledger, func(tx *Tx) error { return tx.Add(m) })
	}

	f.applyEntries()
}

func (f *fixture) forget(id string) { f.applyEntries(func(tx *Tx) error { return tx.Forget(id) }) }

func (f *fixture) search(allowed func(string) bool, query string, limit int) []Memory {
	f.t.Helper()
	found, _, err := f.Search(f.t.Context(), allowed, Query{Text: query, Limit: limit}, startTime)
	f.must(err)
	return found
}

func ids(memories []Memory) (list []string) {
	for _, m := range memories {
		list = append(list, m.ID)
	}
	return list
}

func (f *fixture) expectResults(query string, want ...string) {
	f.t.Helper()
	if got := ids(f.search(allScopes, query, 10)); !slices.Equal(got, want) {
		f.t.Errorf("the search for %.50q found %q, want %q", query, got, want)
	}
}

// readFiles returns the bytes of all files of the index.
func (f *fixture) readFiles() (all []byte) {
	paths, _ := filepath.Glob(f.path + "*")
	for _, path := range paths {
		b, err := os.ReadFile(path)
		f.must(err)
		all = append(all, b...)
	}
	return all
}

// awaitVectors waits until every live memory has its vectors, if there is an endpoint.
func (f *fixture) awaitVectors() {
	f.mu.Lock()
	rows := slices.Concat(f.scopes...)
	f.mu.Unlock()
	for _, r := range rows {
		check.Eventually(f.t, check.Patience, "the next memory has its vectors", func() bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.options.Embed == nil || r.dead || r.signs != nil
		})
	}
}

// guideWords returns the words of the project's guides, in their order.
var guideWords = sync.OnceValue(func() (words []string) {
	paths, _ := filepath.Glob("../../docs/cluster/*.md")
	for _, path := range paths {
		b, _ := os.ReadFile(path)
		words = append(words, strings.Fields(string(b))...)
	}
	return words
})

func randomPassage(random *rand.Rand, words int) string {
	at := random.IntN(len(guideWords()) - words)
	return strings.Join(guideWords()[at:at+words], " ")
}

// randomNote returns two passages of the guides, with 20 to 58 words in all.
func randomNote(random *rand.Rand) string {
	return randomPassage(random, 10+random.IntN(20)) + " " + randomPassage(random, 10+random.IntN(20))
}

func randomNotes(random *rand.Rand, n int) (memories []Memory) {
	for i := range n {
		memories = append(memories, Memory{
			Author: fmt.Sprint("agent", i/10%5),
			Time:   startTime.Add(time.Duration(i) * time.Minute).UnixMilli(),
			Text:   randomNote(random),
		})
	}
	return memories
}
