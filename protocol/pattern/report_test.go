package pattern

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
)

// distinctWords returns a text of distinct words that all start with stem.
func distinctWords(stem string, words int) string {
	var text strings.Builder
	for i := range words {
		fmt.Fprint(&text, stem, "x", i, " ")
	}
	return text.String()
}

// reportsSharing returns one report per session, alternating between two owners. They have only text in common.
func reportsSharing(text string, sessions int) (reports []Report) {
	for i := range sessions {
		reports = append(reports, Report{
			Session: fmt.Sprint(i),
			Owner:   fmt.Sprint(i % 2),
			Text:    fmt.Sprintf("before%d %s after%[1]d", i, text),
		})
	}
	return reports
}

func TestFind_AppliesThresholds(t *testing.T) {
	text := distinctWords("a", WordsMin)
	changed := func(change func([]Report)) []Report {
		reports := reportsSharing(text, SessionsMin)
		change(reports)
		return reports
	}

	var many []Report
	for i := range PassagesMax + 1 {
		many = append(many, reportsSharing(distinctWords(fmt.Sprint(i), WordsMin), SessionsMin)...)
	}

	for name, c := range map[string]struct {
		reports []Report
		now     int64
		want    int
	}{
		"no reports":        {nil, 0, 0},
		"just enough":       {reportsSharing(text, 4), Lifetime.Milliseconds() - 1, 1},
		"expired":           {reportsSharing(text, 4), Lifetime.Milliseconds(), 0},
		"one newer report":  {changed(func(r []Report) { r[0].TimeMillis = 1 }), Lifetime.Milliseconds(), 1},
		"a word too few":    {reportsSharing(distinctWords("a", WordsMin-1), 4), 0, 0},
		"a session twice":   {changed(func(r []Report) { r[0].Session = "1" }), 0, 0},
		"one owner":         {changed(func(r []Report) { r[1].Owner, r[3].Owner = "0", "0" }), 0, 0},
		"a longer variant":  {append(reportsSharing(text, 8), reportsSharing(text+distinctWords("b", 20), 4)...), 0, 1},
		"one word repeated": {reportsSharing(strings.Repeat("0 ", 100), 4), 0, 0},
		"too many passages": {many, 0, PassagesMax},
		"too many reports":  {append(reportsSharing(text, 4), make([]Report, ReportsMax-3)...), 0, 0},
		"too many words":    {reportsSharing(strings.Repeat("0 ", reportWordsMax)+text, 4), 0, 0},
		"too many bytes":    {reportsSharing(strings.Repeat(" ", ReportBytesMax)+text, 4), 0, 0},
	} {
		if got := Find(c.reports, OwnersMin, c.now); len(got) != c.want {
			t.Errorf("%s: found %d passages, want %d", name, len(got), c.want)
		}
	}
}

func TestPassage_PatternContainsNoText(t *testing.T) {
	shared := Find(reportsSharing(distinctWords("secret", 200), 5), OwnersMin, 0)[0].Pattern()
	shared.Region = "eu"
	data, err := pci.FromGo(shared.Data())
	if err == nil {
		_, err = ReadData(data)
	}
	if err != nil || shared.Observations != 5 || strings.Contains(fmt.Sprint(shared), "secret") {
		t.Errorf("the pattern is %+v (%v), want a valid one with 5 observations and no text", shared, err)
	}

	first := sha256.Sum256([]byte(strings.TrimSpace(distinctWords("secret", FingerprintWords))))
	count := len(ParseStatement(shared.Statement))
	if count != FingerprintsMax || !strings.Contains(shared.Statement, fmt.Sprintf(" %x", first[:8])) {
		t.Errorf("the statement has %d fingerprints, want %d, with %x", count, FingerprintsMax, first[:8])
	}
}

func FuzzPassage(f *testing.F) {
	f.Add(passageStatement([]Fingerprint{1, 2}))
	f.Add(passageStatement(make([]Fingerprint, FingerprintsMax+1)))
	f.Add(distinctWords("É\xff", 20) + strings.Repeat("é", 500))
	f.Fuzz(func(t *testing.T, text string) {
		if prints := ParseStatement(text); prints != nil && (passageStatement(prints) != text || len(text) > StatementBytesMax) {
			t.Errorf("parsed %q, which no finder writes", text)
		}

		reports := reportsSharing(text, SessionsMin)
		for _, passage := range Find(reports, OwnersMin, 0) {
			kept := reports[0].Text[:min(len(reports[0].Text), ReportBytesMax)]
			if _, found := NewSet([]Known{passage.Known(0)}, 0).Match(kept); !found {
				t.Errorf("a passage of %q does not recognize its report", text)
			}
		}
	})
}
