package injection

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/check"
)

func keepExcerpt(t *testing.T, excerpts Excerpts, id, conversation, text string) *Excerpt {
	t.Helper()
	excerpt := &Excerpt{ID: id, At: time.Now(), Conversation: conversation, Text: text}
	if err := excerpts.Keep(excerpt); err != nil {
		t.Fatal(err)
	}
	return excerpt
}

func TestExcerpts_AreBoundedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		excerpts := Excerpts{settings: &settings.Settings{Dir: t.TempDir()}}
		for i := range ExcerptsMax + 1 {
			keepExcerpt(t, excerpts, fmt.Sprint(i), "chat", "text")
			<-time.After(time.Second)
		}
		if held := excerpts.ListHeld(); len(held) != ExcerptsMax || held[0].ID != "1" {
			t.Errorf("got %d excerpts, want the newest %d", len(held), ExcerptsMax)
		}

		<-time.After(ExcerptTTL)
		_, err := excerpts.Excerpt("1")
		check.ErrorIs(t, err, ErrNoExcerpt)

		excerpts.ForgetExpired()
		if left := excerpts.settings.Glob(dirHeld, "*"); len(left) > 0 {
			t.Errorf("after a day, %d files are left, want none", len(left))
		}
	})
}

func TestExcerpts_ReportedInFourConversationsMatchForOneWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		excerpts := Excerpts{settings: &settings.Settings{Dir: t.TempDir()}}
		if err := os.WriteFile(excerpts.settings.Path(settings.FilePassages), []byte("[{damaged"), 0o600); err != nil {
			t.Fatal(err)
		}

		var matcher matcher
		var asked []bool
		look := func() {
			passage, _ := matcher.Match(excerpts.settings, numberedWords(5, 20))
			asked = append(asked, passage.Asks)
			if own := excerpts.OwnPassages(); (len(own) > 0) != passage.Asks {
				t.Errorf("look %d lists %d own passages, want one only while it asks", len(asked), len(own))
			}
		}
		for i, conversation := range []string{"a", "b", "c", "c", "d"} {
			excerpt := keepExcerpt(t, excerpts, "id", conversation, fmt.Sprint(i, " ", numberedWords(1, 30)))
			if _, err := excerpts.MarkReported(excerpt); err != nil {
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
		excerpts.ForgetExpired()
		if left := excerpts.settings.Glob(dirReported, "*.json"); len(left) > 0 {
			t.Errorf("after a week, %d reports are left, want none", len(left))
		}
	})
}
