package memoryindex

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
)

func TestIndex_RecreatedIfDamaged(t *testing.T) {
	overwrite := func(offset int64) func(string) error {
		return func(path string) error {
			b, err := os.ReadFile(path)
			copy(b[offset:], bytes.Repeat([]byte{0xaa}, len(b)))
			return errors.Join(err, os.WriteFile(path, b, 0o600))
		}
	}
	for name, damage := range map[string]func(string) error{
		"deleted": os.Remove,
		"header":  overwrite(0),
		"pages":   overwrite(8192),
		"cut":     func(path string) error { return os.Truncate(path, 6000) },
	} {
		for _, running := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " while running ", running), func(t *testing.T) {
				f := newFixture(t, Options{})
				f.add(Memory{Text: "port 80"}, Memory{Text: "port 81", Replaces: "0"}, Memory{Text: "a port is open"}, Memory{
					Text: "port 82",
				})
				f.forget("3")
				want := f.search(allScopes, "port", 10)
				if running {
					f.must(f.exec(t.Context(), `PRAGMA shrink_memory`)) // empties the cache of pages
					f.must(damage(f.path))
					f.Search(t.Context(), allScopes, Query{Text: "port"}, startTime)
				} else {
					f.must(errors.Join(f.Close(), damage(f.path)))
					f.open(f.path, Options{})
				}

				if position, err := f.Position(t.Context()); position != 0 || err != nil {
					t.Fatalf("the position is %d (%v), want 0", position, err)
				}

				f.applyEntries()
				if got := f.search(allScopes, "port", 10); len(got) != 2 || !reflect.DeepEqual(got, want) {
					t.Errorf("the new index found %+v, want %+v", got, want)
				}
			})
		}
	}
}

func TestIndex_SizeGrowsLinearly(t *testing.T) {
	f, random := newFixture(t, Options{}), rand.New(rand.NewPCG(1, 1))
	var sizes []int
	for range 3 {
		f.add(randomNotes(random, 300)...)
		f.reopen(Options{})
		sizes = append(sizes, len(f.readFiles()))
	}
	if sizes[2] > 3*sizes[0] {
		t.Errorf("300, 600 and 900 memories take %v bytes", sizes)
	}
}

func TestBind_ClearsIndexOfOtherLedger(t *testing.T) {
	ctx := t.Context()
	x, err := Open(ctx, filepath.Join(t.TempDir(), "memory.db"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()

	if err := errors.Join(x.Bind(ctx, "first"), x.Update(ctx, 0, 1, func(tx *Tx) error {
		return tx.Add(Memory{
			ID:   "a",
			Text: "lost",
		})
	}), x.Bind(ctx, "first")); err != nil {
		t.Fatal(err)
	}

	if err := x.Bind(ctx, "restored"); !errors.Is(err, ErrRestarted) {
		t.Errorf("another ledger gives %v, want a restart", err)
	}
	if _, _, err := x.Get(ctx, 0, func(string) bool { return true }, "a"); !errors.Is(err, ErrNotFound) {
		t.Errorf("the memory of the first ledger gives %v, want none", err)
	}
}

func TestIndex_SizeStaysWithinQuota(t *testing.T) {
	const memories = 8
	random := rand.New(rand.NewPCG(1, 1))
	anyOf := func(first, count rune) string { return string(first + random.Int32N(count)) }

	for name, next := range map[string]func() string{
		"a ligature of four words": func() string { return "\ufdfa" },
		"squared katakana":         func() string { return anyOf(0x3300, 88) },
		"Chinese":                  func() string { return anyOf(0x4e00, 20_000) },
		"Chinese in four bytes":    func() string { return anyOf(0x20000, 40_000) },
		"camel case":               func() string { return anyOf('A', 26) + anyOf('a', 26) },
		"Arabic prefixes":          func() string { return " وبال" + fmt.Sprint(random.Uint64()) },
	} {
		f := newFixture(t, Options{})
		size := func() (bytes int64) {
			f.must(f.db.QueryRow(`SELECT page_count * page_size FROM pragma_page_count, pragma_page_size`).Scan(&bytes))
			return bytes
		}

		stored := -size()
		var counted int64
		for i := range int64(memories) {
			text := ""
			for more := next(); len(text+more) <= memory.TextMax; more = next() {
				text += more
			}

			f.applyEntries(func(tx *Tx) error { return tx.Add(Memory{ID: fmt.Sprint(i), Index: i, Text: text}) })
			stored += int64(len(text)) // beside the ledger
			counted += memory.StoredBytes(attachment.Digest{Length: int64(utf8.RuneCountInString(text))})
		}
		stored += size()

		t.Logf("%s: %d bytes are stored, %d counted", name, stored, counted)
		if stored > counted {
			t.Errorf("%s takes more than the quota counts", name)
		}
	}
}
