package audit

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzBundle checks that a bundle from a node is refused, or has exactly the expected number of entries.
func FuzzBundle(f *testing.F) {
	genesis := entry.Entry{
		Kind:    entry.KindGenesis,
		Region:  "a",
		Outcome: entry.Outcome{Document: 1, StateVersion: fsm.LatestStateVersion},
	}

	text := genesis.AppendCanonical(nil)
	framed := append([]byte{byte(len(text) >> 8), byte(len(text))}, text...)
	f.Add(framed, uint8(1))
	f.Add(append(framed, framed...), uint8(2))
	f.Add(framed[:len(framed)-1], uint8(1))
	f.Add([]byte{0xff, 0xff}, uint8(200))
	f.Fuzz(func(t *testing.T, data []byte, count uint8) {
		entries, err := splitEntries(data, int(count))
		if err != nil {
			return
		}

		bytes := 0
		for _, e := range entries {
			bytes += 2 + len(e)
			if len(e) > merkle.EntryBytesMax {
				t.Fatalf("an entry of %d bytes", len(e))
			}
		}

		if got := len(entries); got != int(count) {
			t.Fatalf("got %d entries, want %d", got, int(count))
		}
		check.Equal(t, bytes, len(data))

		b := &bundle{entries: entries}
		b.parse(pci.NewVerifier())
		for i, e := range b.parsed {
			if b.err != nil {
				break
			}
			if e == nil {
				t.Fatalf("entry %d was not parsed", i)
			}
			check.Equal(t, string(e.AppendCanonical(nil)), string(entries[i]))
		}
	})
}
