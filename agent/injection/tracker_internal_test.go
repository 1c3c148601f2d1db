package injection

import (
	"context"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/test/kit/check"
)

func newTracker(t *testing.T) *Tracker {
	t.Helper()
	home := check.Must(homedir.Open(t.TempDir() + "/home"))
	t.Cleanup(home.Close)
	return NewTracker(home)
}

func readPage(ctx context.Context, tracker *Tracker, text string) error {
	_, err := tracker.AddResult(ctx, "s", &origin.Call{Call: guard.Call{Tool: "get_page"}}, []byte(text))
	return err
}

func wantNoisyLink(t *testing.T, tracker *Tracker, conversation, host string, want bool) {
	t.Helper()
	rating, err := tracker.Rate(conversation, []origin.Target{{Kind: origin.Link, Text: host}})
	if err != nil || (len(rating.Noise) > 0) != want {
		t.Errorf("a link to %s in %s gets %+v and %v, want noise: %t", host, conversation, rating, err, want)
	}
}

func TestRate_StopsAtPublicSuffix(t *testing.T) {
	tracker := newTracker(t)
	check.NoError(t, readPage(t.Context(), tracker, "See co.uk, github.io, eve.github.io and eve.co.uk."))
	for host, want := range map[string]bool{
		"a.eve.github.io": true, "a.b.eve.co.uk": true, "ada.github.io": false, "a.ada.co.uk": false,
	} {
		wantNoisyLink(t, tracker, "s", host, want)
	}
}
