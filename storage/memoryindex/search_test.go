package memoryindex

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestSearch_DistinguishesSpellings stores all texts in one run, so that wrong matches raise each other as neighbors.
func TestSearch_DistinguishesSpellings(t *testing.T) {
	words := []string{
		"C++", "C#", "C", "F#", "-f", "-F", ".NET", "net", ".env", "env", "$HOME", "home", "@types", "types",
		"--force", "--force-with-lease", "force", "3.11", "11.3", "3.1", "10.0.0.1", "10.0.1.0", "src/test", "test/src",
		"==", "===", "!=", "??", "HTTPS", "HTTP", "iOS", "IO", "news", "new", "university", "universe",
		"résumé", "resume", "plan A", "plan B", "IT budget", "HR budget", "🚀", "🐛", "__init__", "init",
		"Java", "JavaScript", "#12", "12%", "12", "A*", "g++", "*.go", "Go",
	}

	f := newFixture(t, Options{})
	for _, word := range words {
		f.add(Memory{ID: word, Text: fmt.Sprintf("It is a note on (%s).", word), Time: startTime.UnixMilli()})
	}
	for _, word := range words {
		for _, query := range []string{word, "What do we know about `" + word + "`?"} {
			if got := ids(f.search(allScopes, query, 3)); len(got) == 0 || got[0] != word {
				t.Errorf("the search for %q found %q, want %q first", query, got, word)
			}
		}
	}
}

func TestSearch_FindsRareSpellingAmongManyMatches(t *testing.T) {
	for _, text := range []string{"The old engine of the game is in C++.", "Use C/C++17 here.", "引擎用C++编写"} {
		f := newFixture(t, Options{})
		f.add(Memory{ID: "rare", Text: text})
		f.add(slices.Repeat([]Memory{{Text: "In C.", Time: startTime.UnixMilli()}}, 2*candidates)...)
		if got := ids(f.search(allScopes, "c++", 1)); !slices.Equal(got, []string{"rare"}) {
			t.Errorf("the search for c++ found %q, want %q", got, text)
		}
	}
}

func TestSearch_MatchesPartsOfWords(t *testing.T) {
	cases := map[string][]string{
		"Authentication goes through Keycloak.": {"auth", "authentica", "how does auth work?", "cloak"},
		"We run postgresql.":                    {"postgres", "sql"},
		"The config is in the repo.":            {"configuration", "repository"},
		"Call python3.11.":                      {"python", "3.11"},
		"Files are UTF-8.":                      {"utf8"},
		"Send no email.":                        {"e-mail"},
		"Die Produktionsdatenbank ist tabu.":    {"Datenbank"},
		"Миграции идут ночью.":                  {"миграц"},
		"Fixed in 98ea4886c1 on 8080.":          {"98ea48"},
	}

	f := newFixture(t, Options{})
	for text := range cases {
		f.add(Memory{ID: text, Text: text})
	}
	for text, queries := range cases {
		for _, query := range queries {
			f.expectResults(query, text)
		}
	}

	for _, query := range []string{"808", "au", "cloak dagger spy"} {
		f.expectResults(query)
	}
	if got := f.search(onlyScope("other"), "cloak", 1); got != nil {
		t.Errorf("a search in another scope found %+v", got)
	}
}

func TestSearch_PaginatesWithoutGapsOrDuplicates(t *testing.T) {
	const count = 2*ResultsMax + 50
	f := newFixture(t, Options{})
	var memories []Memory
	for i := range count + 1 {
		memories = append(memories, Memory{Key: fmt.Sprint(i % 3), Text: "port a b c d e f"[:4+i%7*2]})
	}
	f.add(memories...)
	f.forget("0") // no ledger has a memory in its first entry

	for _, query := range []Query{{}, {Text: "port"}} {
		var got []string
		for range 4 {
			page, _, err := f.Search(t.Context(), allScopes, query, startTime)
			f.must(err)
			for _, m := range page {
				got = append(got, m.ID)
				query.After = m.Index
			}
		}

		if distinct := slices.Compact(slices.Sorted(slices.Values(got))); len(got) != count || len(distinct) != count {
			t.Errorf("the pages of %q have %d memories, %d distinct; want %d", query.Text, len(got), len(distinct), count)
		}
	}

	f.forget("3")
	page, _, err := f.Search(t.Context(), allScopes, Query{After: 3}, startTime)
	if err != nil || !slices.Equal(ids(page), []string{"2", "1"}) {
		t.Errorf("the listing after a forgotten memory is %q (%v), want 2 and 1", ids(page), err)
	}
	_, _, err = f.Search(t.Context(), allScopes, Query{Text: "port", After: 3}, startTime)
	check.ErrorIs(t, err, ErrPageGone)
}

func TestSearch_OwnerListOmitsOnlyForgotten(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{ID: "replaced", Text: "a"}, Memory{ID: "expired", Text: "b", Replaces: "replaced", Until: 1},
		Memory{ID: "forgotten", Text: "c"}, Memory{ID: "foreign", Text: "d", Owner: "eve"})
	f.forget("forgotten")

	for range 2 {
		got, _, err := f.Search(t.Context(), allScopes, Query{Owners: onlyScope("")}, startTime)
		if want := []string{"expired", "replaced"}; err != nil || !slices.Equal(ids(got), want) {
			t.Errorf("the owner has %q (%v), want %q", ids(got), err, want)
		}
		f.reopen(Options{})
	}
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
			if _, history, err := f.Get(t.Context(), 0, allScopes, id); err != nil || !slices.Equal(ids(history), want) {
				t.Errorf("the history of %s is %v (%v), want %v", id, ids(history), err, want)
			}
		}

		if m, _, err := f.Get(t.Context(), 0, onlyScope(""), "for"); err != nil || !m.Forgotten || m.Text != "" {
			t.Errorf("the forgotten memory is %+v (%v)", m, err)
		}
		f.reopen(Options{})
	}

	_, _, err := f.Get(t.Context(), 0, allScopes, "new")
	check.ErrorIs(t, err, ErrAmbiguous)
	_, _, err = f.Get(t.Context(), 0, onlyScope("other"), "new")
	check.ErrorIs(t, err, ErrNotFound)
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
	if _, history, err := f.Get(t.Context(), 0, allScopes, "v101"); len(history) != ResultsMax+1 {
		t.Errorf("a history has %d versions (%v), want %d", len(history), err, ResultsMax+1)
	}

	f.expectResults(strings.Join(words[:termsMax-1], " ")+" last", "v101")
	f.expectResults(strings.Join(words[:termsMax], " ") + " last")
	f.expectResults(strings.Repeat("x", QueryBytesMax))
	_, _, err := f.Search(t.Context(), allScopes, Query{Text: strings.Repeat("x", QueryBytesMax+1)}, startTime)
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
