package store

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestScrub_RemovesDeletedDataFromDisk(t *testing.T) {
	s := openStore(t, t.TempDir())
	const calls = 100
	mustUpdate(t, s, func(tx *Tx) {
		for i := range calls {
			text := homefile.Marshal(strings.Repeat("quokka", 1+i*i%900))
			check.NoError(t, tx.AddItem(&Item{Step: Step{Data: text}}))
			tx.PutPending(Pending{Key: strconv.Itoa(i), Call: text})
			tx.PutPending(Pending{Key: strconv.Itoa(i), Record: "runs"})
			tx.PutChain(strconv.Itoa(i), text)
		}
	})
	s.Close() // moves the texts to the main file

	mustUpdate(t, s, func(tx *Tx) {
		for i := range calls {
			tx.DeleteItem(uint64(i + 1))
			tx.DeletePending(strconv.Itoa(i), "")
			tx.PutChain(strconv.Itoa(i), []byte("tip"))
		}
	})
	check.NoError(t, s.Scrub(t.Context()))

	for _, suffix := range []string{"", suffixWAL} {
		if data, err := os.ReadFile(s.path() + suffix); err != nil || bytes.Contains(data, []byte("quokka")) {
			t.Errorf("%s has a submitted text (%v), want none", File+suffix, err)
		}
	}
	mustUpdate(t, s, func(tx *Tx) {
		if pending, chains := len(tx.AllPending()), len(tx.ChainSessions()); pending != calls || chains != calls {
			t.Errorf("%d pending calls and %d chains are left, want %d each", pending, chains, calls)
		}
	})
}
