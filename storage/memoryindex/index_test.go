package memoryindex

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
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
	found, err := f.Search(f.t.Context(), allowed, Query{Text: query, Limit: limit}, startTime)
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

func TestSearch_FindsOnlyLiveMemories(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{ID: "old", Text: "port 80"}, Memory{ID: "newer", Text: "port 81", Replaces: "old"}, Memory{ID: "newest", Text: "port 82", Replaces: "newer"},
		Memory{ID: "expired", Text: "port 83", Until: startTime.UnixMilli()}, Memory{ID: "lasting", Text: "port 84", Until: startTime.UnixMilli() + 1},
		Memory{ID: "forgotten", Text: "port 85"}, Memory{ID: "revoked", Text: "port 86", Author: "eve"}, Memory{ID: "erased"},
		Memory{ID: "foreign", Key: "other", Replaces: "lasting"})
	f.forget("forgotten")
	f.forget("forgotten")
	f.forget("erased")
	f.forget("unknown")
	f.applyEntries(func(tx *Tx) error { return tx.Hide("eve", math.MaxInt64) })
	for range 2 {
		f.expectResults("port", "lasting", "newest")
		f.expectResults("", "lasting", "newest")
		f.expectResults("85")
		for id, want := range map[string][]string{
			"old":   {"old", "newer", "newest"},
			"newer": {"old", "newer", "newest"},
			"newes": {"old", "newer", "newest"},
			"fore":  {"foreign"},
		} {
			if _, history, err := f.Get(t.Context(), allScopes, id); err != nil || !slices.Equal(ids(history), want) {
				t.Errorf("the history of %s is %v (%v), want %v", id, ids(history), err, want)
			}
		}

		if m, _, err := f.Get(t.Context(), onlyScope(""), "for"); err != nil || !m.Forgotten || m.Text != "" {
			t.Errorf("the forgotten memory is %+v (%v)", m, err)
		}
		f.reopen(Options{})
	}

	_, _, err := f.Get(t.Context(), allScopes, "new")
	check.ErrorIs(t, err, ErrAmbiguous)
	_, _, err = f.Get(t.Context(), onlyScope("other"), "new")
	check.ErrorIs(t, err, ErrNotFound)
}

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

func TestSearch_TokenizesScriptsAndIdentifiers(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{ID: "zh", Text: "部署之前必须运行数据库迁移"}, Memory{ID: "ja", Text: "テストはサーバーで実行します"}, Memory{ID: "ko", Text: "배포는 금요일에 하지 않습니다"},
		Memory{ID: "ar", Text: "اِحْفَظ الإعدادات وبالمكتبة للخادم"}, Memory{ID: "de", Text: "Die Größe im Café"}, Memory{ID: "camel", Text: "call parseHTTPHeader first"},
		Memory{ID: "snake", Text: "set max_retry_count"}, Memory{
			ID:     "stem",
			Text:   "the linter was running",
			Author: "codex",
			Time:   startTime.AddDate(0, 4, 0).UnixMilli(),
		})

	for id, queries := range map[string][]string{
		"zh":    {"迁移", "数据库", "库"},
		"ja":    {"サーバー", "実行", "ﾃｽﾄ"},
		"ko":    {"배포", "금요일"},
		"ar":    {"احفظ", "اعدادات", "مكتبة", "المكتبه", "خادم", "والخادم"},
		"de":    {"grosse", "CAFE"},
		"camel": {"header", "http", "parsehttpheader", "parse_header"},
		"snake": {"retries", "maxRetryCount"},
		"stem":  {"runs", "codex", "July", "the"},
	} {
		for _, query := range queries {
			f.expectResults(query, id)
		}
	}

	f.expectResults("what was the header", "camel")
}

func TestSearch_RanksExactMatchFirst(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{Text: "tabs, not spaces"}, Memory{Text: "spaces, not tabs"}, Memory{Text: ":-)"})
	f.expectResults("tabs, not spaces", "0", "1")
	f.expectResults(":-)", "2")
}

func TestSearch_BoostsNeighborsOfMatch(t *testing.T) {
	at := startTime.UnixMilli()
	for name, c := range map[string]struct {
		second Memory
		want   []string
	}{
		"neighbor":       {Memory{Time: at + runTime.Milliseconds()}, []string{"0", "1", "3"}},
		"later":          {Memory{Time: at + runTime.Milliseconds() + 1}, []string{"0", "3", "1"}},
		"another author": {Memory{Time: at, Author: "-"}, []string{"0", "3", "1"}},
		"another scope":  {Memory{Time: at, Key: "b"}, []string{"0", "3", "1"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Options{})
			c.second.Text = "deploy early"
			f.add(Memory{Text: "deploy staging", Time: at}, c.second, Memory{Text: "no match", Time: at}, Memory{
				Text: "deploy late",
			})
			f.expectResults("deploy staging", c.want...)
		})
	}
}

func TestSearch_ScoresIgnoreOtherScopes(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{Key: "a", Text: "merger with acme"}, Memory{Key: "b", Text: "lunch"}, Memory{Key: "c", Text: "a long note about a merger"}, Memory{
		Key:  "a",
		Text: "acme",
	})
	notB := func(key string) bool { return key != "b" }
	before := f.search(notB, "acme merger", 10)
	f.add(slices.Repeat([]Memory{{Key: "b", Text: "acme acme acme and many other words"}}, 20)...) //nolint:dupword // a frequent word
	if after := f.search(notB, "acme merger", 10); len(before) != 3 || !reflect.DeepEqual(before, after) {
		t.Errorf("writes to another scope changed the results from %+v to %+v", before, after)
	}
}

func TestSearch_Limits(t *testing.T) {
	f := newFixture(t, Options{})
	var versions []Memory
	var words []string
	for i := range ResultsMax + 2 {
		versions, words = append(versions, Memory{ID: fmt.Sprintf("v%03d", i), Replaces: fmt.Sprintf("v%03d", i-1), Text: "last"}), append(words, fmt.Sprint("w", i))
	}

	f.add(slices.Concat(versions, slices.Repeat([]Memory{{Text: "same"}}, ResultsMax+1))...)
	if n := len(f.search(allScopes, "Same", ResultsMax+1)); n != ResultsMax {
		t.Errorf("a search found %d memories, want %d", n, ResultsMax)
	}
	if _, history, err := f.Get(t.Context(), allScopes, "v101"); len(history) != ResultsMax+1 {
		t.Errorf("a history has %d versions (%v), want %d", len(history), err, ResultsMax+1)
	}

	f.expectResults(strings.Join(words[:termsMax-1], " ")+" last", "v101")
	f.expectResults(strings.Join(words[:termsMax], " ") + " last")
	f.expectResults(strings.Repeat("x", QueryBytesMax))
	_, err := f.Search(t.Context(), allScopes, Query{Text: strings.Repeat("x", QueryBytesMax+1)}, startTime)
	check.ErrorIs(t, err, ErrQueryTooLong)
}

// FuzzSearch checks that any text can be stored, found and forgotten, and that no query fails or leaves its scope.
func FuzzSearch(f *testing.F) {
	for _, s := range []string{
		`"`, `a" OR "secret`, `terms: secret`, `NEAR(a b)`, `sec*`, `^a AND NOT (`, "a\x00b", "\xff\xfe", "́", "الـ",
		"\u3099",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > QueryBytesMax || strings.TrimSpace(text) == "" {
			return
		}

		x := newFixture(t, Options{})
		x.add(Memory{Key: "theirs", Text: "secret " + text}, Memory{Key: "mine", Text: text})
		if found := x.search(onlyScope("mine"), text, 10); len(found) != 1 || found[0].Text != text {
			t.Errorf("the search for %q found %+v", text, found)
		}

		x.forget("1")
		if found := x.search(onlyScope("mine"), text, 10); found != nil {
			t.Errorf("after forgetting, the search for %q found %+v", text, found)
		}
	})
}

// TestForget_LeavesNoWordOnDisk forgets between writes to several scopes, so that pages split and segments merge.
func TestForget_LeavesNoWordOnDisk(t *testing.T) {
	f, random := newFixture(t, Options{}), rand.New(rand.NewPCG(check.Seed(t), 0))
	var words []string
	for range 20 {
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
	if _, _, err := x.Get(ctx, func(string) bool { return true }, "a"); !errors.Is(err, ErrNotFound) {
		t.Errorf("the memory of the first ledger gives %v, want none", err)
	}
}
