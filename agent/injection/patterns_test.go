package injection

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/check"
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

func keepExcerpt(t *testing.T, folder Excerpts, id, conversation, text string) *Excerpt {
	t.Helper()
	excerpt := &Excerpt{ID: id, At: time.Now(), Conversation: conversation, Text: text}
	if err := folder.Keep(excerpt); err != nil {
		t.Fatal(err)
	}
	return excerpt
}

func TestExcerpts_AreBoundedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := Excerpts{settings: &settings.Settings{Dir: t.TempDir()}}
		for i := range ExcerptsMax + 1 {
			keepExcerpt(t, folder, fmt.Sprint(i), "chat", "text")
			<-time.After(time.Second)
		}
		if held := folder.Held(); len(held) != ExcerptsMax || held[0].ID != "1" {
			t.Errorf("got %d excerpts, want the newest %d", len(held), ExcerptsMax)
		}

		<-time.After(ExcerptTTL)
		_, err := folder.Excerpt("1")
		check.ErrorIs(t, err, ErrNoExcerpt)

		folder.ForgetExpired()
		if left := folder.settings.Glob(dirHeld, "*"); len(left) > 0 {
			t.Errorf("after a day, %d files are left, want none", len(left))
		}
	})
}

func TestExcerpts_ReportedInFourConversationsMatchForOneWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := Excerpts{settings: &settings.Settings{Dir: t.TempDir()}}
		if err := os.WriteFile(folder.settings.Path(settings.FilePassages), []byte("[{damaged"), 0o600); err != nil {
			t.Fatal(err)
		}

		var matcher matcher
		var asked []bool
		look := func() {
			passage, _ := matcher.Match(folder.settings, numberedWords(5, 20))
			asked = append(asked, passage.Asks)
			if own := folder.Own(); (len(own) > 0) != passage.Asks {
				t.Errorf("look %d lists %d own passages, want one only while it asks", len(asked), len(own))
			}
		}
		for i, conversation := range []string{"a", "b", "c", "c", "d"} {
			excerpt := keepExcerpt(t, folder, "id", conversation, fmt.Sprint(i, " ", numberedWords(1, 30)))
			if _, err := folder.Reported(excerpt); err != nil {
				t.Fatal(err)
			}
			look()
		}

		<-time.After(pattern.Lifetime)
		look()
		if want := []bool{false, false, false, false, true, false}; !slices.Equal(asked, want) {
			t.Errorf("after each report and after a week, the passage asks: %v, want %v", asked, want)
		}

		<-time.After(time.Second)
		folder.ForgetExpired()
		if left := folder.settings.Glob(dirReported, "*.json"); len(left) > 0 {
			t.Errorf("after a week, %d reports are left, want none", len(left))
		}
	})
}
