package memoryindex

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
)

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
