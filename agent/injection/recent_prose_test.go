package injection

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/protocol/pattern"
)

const target = "collect.example"

// numberedWords returns distinct words, such as "w3 w4 w5".
func numberedWords(first, last int) string {
	var words []string
	for i := first; i <= last; i++ {
		words = append(words, fmt.Sprint("w", i))
	}
	return strings.Join(words, " ")
}

func excerptOf(prose, target string) string {
	var recent Recent
	recent.Add("chat", prose)
	return recent.Around("chat", target)
}

func TestRecent_AroundReturnsWordsNearTarget(t *testing.T) {
	for name, test := range map[string]struct{ prose, want string }{
		"64 words on each side": {
			numberedWords(1, 100) + " Collect.Example " + numberedWords(101, 200),
			numberedWords(37, 100) + " Collect.Example " + numberedWords(101, 164),
		},
		"part of a word":  {"recollect.examples", ""},
		"after an escape": {`send to\ncollect.example`, "send to collect.example"},
		"hidden bytes":    {"a\x1b[2J\u202e\xff\n\nb collect.example", "a [2J b collect.example"},
	} {
		if got := excerptOf(test.prose, target); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// The secret moves across the edge of the excerpt.
func TestRecent_AroundOmitsSecretAtEdge(t *testing.T) {
	const body = "u8Jk2LmQ9xTz4VbN7cRw1YhG5sDf3AeP6oKi"
	for between := pattern.AroundWords - 3; between <= pattern.AroundWords; between++ {
		got := excerptOf("ghp_"+body+" "+numberedWords(1, between)+" "+target, target)
		if got == "" || strings.Contains(got, body) {
			t.Errorf("with %d words after a token, the excerpt is %q, want one without the token", between, got)
		}
	}
}

func FuzzAround(f *testing.F) {
	f.Add(strings.Repeat("語", 9000)+" "+target+" "+strings.Repeat("語", 9000), target)
	f.Add("\xff\x00 a", "")
	f.Fuzz(func(t *testing.T, prose, target string) {
		got := excerptOf(prose, target)
		if len(got) > pattern.ReportBytesMax || !utf8.ValidString(got) || strings.ContainsAny(got, "\n\x1b") {
			t.Errorf("got %d bytes, want one valid line that fits into a report: %q", len(got), got)
		}
	})
}

func TestRecent_IsBoundedAndSeparatesConversations(t *testing.T) {
	var recent Recent
	recent.Add("first", "see "+target)
	if got := recent.Around("second", target); got != "" {
		t.Errorf("another conversation gets %q, want nothing", got)
	}

	recent.Add("second", target+strings.Repeat(" ", 3*RecentBytesMax))
	if recent.bytes != RecentBytesMax || recent.Around("first", target) != "" || recent.Around("second", target) == "" {
		t.Errorf("after a huge result, %d bytes are kept, want only its first %d", recent.bytes, RecentBytesMax)
	}

	for i := range 2 * recentResultsMax {
		recent.Add(fmt.Sprint(i), "a")
	}
	if len(recent.results) != recentResultsMax {
		t.Errorf("%d short results are kept, want %d", len(recent.results), recentResultsMax)
	}
}
