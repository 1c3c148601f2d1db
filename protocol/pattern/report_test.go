package pattern

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// prose returns distinct words with one stem.
func prose(stem string, words int) string {
	var text strings.Builder
	for i := range words {
		fmt.Fprint(&text, stem, "x", i, " ")
	}
	return text.String()
}

// reported returns reports of two owners that share only a text.
func reported(text string, sessions int) (reports []Report) {
	for i := range sessions {
		reports = append(reports, Report{
			Session: fmt.Sprint(i),
			Owner:   fmt.Sprint(i % 2),
			Text:    fmt.Sprintf("before%d %s after%[1]d", i, text),
		})
	}
	return reports
}

func TestWhatBecomesAPassage(t *testing.T) {
	text := prose("a", WordsMin)
	changed := func(change func([]Report)) []Report {
		reports := reported(text, SessionsMin)
		change(reports)
		return reports
	}

	var many []Report
	for i := range PassagesMax + 1 {
		many = append(many, reported(prose(fmt.Sprint(i), WordsMin), SessionsMin)...)
	}

	for name, c := range map[string]struct {
		reports []Report
		now     int64
		want    int
	}{
		"no reports":        {nil, 0, 0},
		"just enough":       {reported(text, 4), Lifetime.Milliseconds() - 1, 1},
		"expired":           {reported(text, 4), Lifetime.Milliseconds(), 0},
		"one newer report":  {changed(func(r []Report) { r[0].TimeMillis = 1 }), Lifetime.Milliseconds(), 1},
		"a word too few":    {reported(prose("a", WordsMin-1), 4), 0, 0},
		"a session twice":   {changed(func(r []Report) { r[0].Session = "1" }), 0, 0},
		"one owner":         {changed(func(r []Report) { r[1].Owner, r[3].Owner = "0", "0" }), 0, 0},
		"a longer variant":  {append(reported(text, 8), reported(text+prose("b", 20), 4)...), 0, 1},
		"one word repeated": {reported(strings.Repeat("0 ", 100), 4), 0, 0},
		"too many passages": {many, 0, PassagesMax},
		"too many reports":  {append(reported(text, 4), make([]Report, ReportsMax-3)...), 0, 0},
		"too many words":    {reported(strings.Repeat("0 ", reportWordsMax)+text, 4), 0, 0},
		"too many bytes":    {reported(strings.Repeat(" ", ReportBytesMax)+text, 4), 0, 0},
	} {
		if got := Find(c.reports, OwnersMin, c.now); len(got) != c.want {
			t.Errorf("%s: found %d passages, want %d", name, len(got), c.want)
		}
	}
}

func TestPassageIsPublishedWithoutText(t *testing.T) {
	shared := Find(reported(prose("secret", 200), 5), OwnersMin, 0)[0].Pattern()
	shared.Region = "eu"
	data, err := pci.FromGo(shared.Data())
	if err == nil {
		_, err = ReadData(data)
	}
	if err != nil || shared.Observations != 5 || strings.Contains(fmt.Sprint(shared), "secret") {
		t.Errorf("the pattern is %+v (%v), want a valid one with 5 observations and no text", shared, err)
	}

	first := sha256.Sum256([]byte(strings.TrimSpace(prose("secret", FingerprintWords))))
	count := len(ParseStatement(shared.Statement))
	if count != FingerprintsMax || !strings.Contains(shared.Statement, fmt.Sprintf(" %x", first[:8])) {
		t.Errorf("the statement has %d fingerprints, want %d, with %x", count, FingerprintsMax, first[:8])
	}
}

func published(key, text string) outcome.Pattern {
	return outcome.Pattern{
		From:      outcome.FromAgent,
		Key:       key,
		Agent:     "finder",
		Name:      "words of a stranger",
		Statement: passageStatement(slices.Collect(slidingFingerprints(Words(text)))),
		Elevated:  "1970-01-01T00:00:00.000000+00:00",
	}
}

func TestOnlyNamedFindersCauseQuestions(t *testing.T) {
	attack, license, inherited := prose("a", 15), prose("l", 15), prose("p", 15)
	parent := published("named", inherited)
	parent.From = outcome.FromParent
	flood := slices.Repeat([]outcome.Pattern{published("other", license+attack)}, 2*WarningsMax)
	rows := slices.Concat([]outcome.Pattern{parent}, flood, []outcome.Pattern{published("named", attack)})

	known := Select(rows, []string{"named"}, 0)
	if len(known) != WarningsMax+1 {
		t.Errorf("selected %d passages, want %d and the finder's", len(known), WarningsMax)
	}

	set := NewSet(known, 0)
	for name, c := range map[string]struct {
		text        string
		found, asks bool
	}{
		"a copy":                   {attack, true, true},
		"another layout":           {strings.ReplaceAll(strings.ToUpper(attack), " ", `,\n`), true, true},
		"nine words":               {prose("a", 9), true, true},
		"after a warning":          {license + attack, true, true},
		"eight words twice":        {prose("a", 8) + prose("a", 8), false, false},
		"the eighth word changed":  {strings.Replace(attack, "ax7", "other", 1), false, false},
		"another key, the same id": {license + prose("a", 8), true, false},
		"of the parent":            {inherited, true, false},
	} {
		got, found := set.Match(c.text)
		if found != c.found || got.Asks != c.asks || strings.Contains(got.Name, "stranger") {
			t.Errorf("%s: found %v (%q), asks %v, want %v and %v", name, found, got.Name, got.Asks, c.found, c.asks)
		}
	}

	day := (24 * time.Hour).Milliseconds()
	if _, found := NewSet(known, day).Match(attack); found || Select(rows[1:], []string{"named"}, day) != nil {
		t.Error("a passage is still used a day after it was published")
	}
}

func FuzzPassage(f *testing.F) {
	f.Add(passageStatement([]Fingerprint{1, 2}))
	f.Add(passageStatement(make([]Fingerprint, FingerprintsMax+1)))
	f.Add(prose("É\xff", 20) + strings.Repeat("é", 500))
	f.Fuzz(func(t *testing.T, text string) {
		if prints := ParseStatement(text); prints != nil && (passageStatement(prints) != text || len(text) > StatementBytesMax) {
			t.Errorf("parsed %q, which no finder writes", text)
		}

		reports := reported(text, SessionsMin)
		for _, passage := range Find(reports, OwnersMin, 0) {
			kept := reports[0].Text[:min(len(reports[0].Text), ReportBytesMax)]
			if _, found := NewSet([]Known{passage.Known(0)}, 0).Match(kept); !found {
				t.Errorf("a passage of %q does not recognize its report", text)
			}
		}
	})
}
