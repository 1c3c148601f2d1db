package memoryindex

import (
	"fmt"
	"slices"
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
			page, err := f.Search(t.Context(), allScopes, query, startTime)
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
	page, err := f.Search(t.Context(), allScopes, Query{After: 3}, startTime)
	if err != nil || !slices.Equal(ids(page), []string{"2", "1"}) {
		t.Errorf("the listing after a forgotten memory is %q (%v), want 2 and 1", ids(page), err)
	}
	_, err = f.Search(t.Context(), allScopes, Query{Text: "port", After: 3}, startTime)
	check.ErrorIs(t, err, ErrPageGone)
}

func TestSearch_OwnerListOmitsOnlyForgotten(t *testing.T) {
	f := newFixture(t, Options{})
	f.add(Memory{ID: "replaced", Text: "a"}, Memory{ID: "expired", Text: "b", Replaces: "replaced", Until: 1},
		Memory{ID: "forgotten", Text: "c"}, Memory{ID: "foreign", Text: "d", Owner: "eve"})
	f.forget("forgotten")

	for range 2 {
		got, err := f.Search(t.Context(), allScopes, Query{Owners: onlyScope("")}, startTime)
		if want := []string{"expired", "replaced"}; err != nil || !slices.Equal(ids(got), want) {
			t.Errorf("the owner has %q (%v), want %q", ids(got), err, want)
		}
		f.reopen(Options{})
	}
}
