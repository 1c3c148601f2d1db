package memoryindex

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestUpdate_RollsBackOnError(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{ID: "old", Text: "port 80"})
	check.ErrorIs(t, f.Update(t.Context(), 1, 2, func(tx *Tx) error {
		f.must(tx.Add(Memory{ID: "new", Index: 1, Text: "port 81", Replaces: "old"}))
		return os.ErrInvalid
	}), os.ErrInvalid)
	f.expectResults("port", "old")
	check.ErrorIs(t, f.Update(t.Context(), 2, 3, nil), ErrRestarted)
}

// TestForget_LeavesNoWordOnDisk forgets between writes to several scopes, so that pages split and segments merge.
func TestForget_LeavesNoWordOnDisk(t *testing.T) {
	f, random := newFixture(t, Options{}), rand.New(rand.NewPCG(check.Seed(t), 0))
	var words []string
	for range check.ByTier(8, 20) {
		var batch []Memory
		for range 25 {
			// FTS5 stores only the end in which a word differs from the one before, so the test looks for that end.
			word := fmt.Sprintf("q%016xq", random.Uint64())
			batch = append(batch, Memory{
				ID:   word[:6] + fmt.Sprint(len(words)),
				Key:  fmt.Sprint(random.IntN(3)),
				Text: randomNote(random) + " " + word,
			})
			words = append(words, word)
		}

		f.add(batch...)
		for range 5 {
			i := random.IntN(len(words))
			if words[i] == "" {
				continue
			}

			end := []byte(words[i][6:])
			if !bytes.Contains(f.readFiles(), end) {
				t.Fatalf("the files lack %s before it is forgotten", words[i])
			}

			f.forget(words[i][:6] + fmt.Sprint(i))
			if bytes.Contains(f.readFiles(), end) {
				t.Errorf("the files have %s after it was forgotten", words[i])
			}
			words[i] = ""
		}
	}
}

// TestForget_LeavesNoPageKeyOnDisk forgets the words by which FTS5 finds its pages. Its option secure-delete leaves
// those.
func TestForget_LeavesNoPageKeyOnDisk(t *testing.T) {
	f := newFixture(t, Options{})
	var memories []Memory
	for i := range 1500 {
		word := fmt.Sprintf("zebracorn%04d", i)
		memories = append(memories, Memory{ID: word[5:], Text: word})
	}

	f.add(memories...)
	for range 3 {
		var word string
		f.must(f.db.QueryRowContext(t.Context(), `SELECT substr(term, 2) FROM words_idx WHERE length(term) = 14`).Scan(&word))
		f.expectResults(word, word[5:])
		f.forget(word[5:])
		if bytes.Contains(f.readFiles(), []byte(word)) {
			t.Fatalf("the files have %s after it was forgotten", word)
		}
		f.expectResults(word)
		f.expectResults("zebracorn0000", "corn0000")
	}
}

func TestForget_RebuildsWordsOncePerTransaction(t *testing.T) {
	const count = 4000
	f := newFixture(t, Options{})
	var memories []Memory
	for i := range count {
		memories = append(memories, Memory{ID: fmt.Sprintf("corn%04d", i), Text: fmt.Sprintf("zebracorn%04d", i)})
	}

	f.add(memories...)
	changes := func() (n int) {
		f.must(f.db.QueryRowContext(t.Context(), `SELECT total_changes()`).Scan(&n))
		return n
	}
	before, words := changes(), make([]string, 3)
	f.applyEntries(func(tx *Tx) (err error) {
		for i := range words {
			err = errors.Join(err, f.db.QueryRowContext(t.Context(), `SELECT substr(term, 2) FROM words_idx WHERE length(term) = 14 LIMIT 1 OFFSET ?`, i).Scan(&words[i]))
			err = errors.Join(err, tx.Forget(strings.TrimPrefix(words[i], "zebra")))
		}
		return err
	})

	if n := changes() - before; n > 2*count {
		t.Errorf("forgetting changed %d rows, want about %d", n, count)
	}

	for _, word := range words {
		if bytes.Contains(f.readFiles(), []byte(word)) {
			t.Errorf("the files have %s after it was forgotten", word)
		}
	}
}
