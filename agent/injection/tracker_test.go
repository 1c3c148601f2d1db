package injection_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTracker_OutsideTargetRequiresApprovalUntilAccepted(t *testing.T) {
	first := governtest.NewOfflineHome(t)
	governtest.ReadPlantedIssue(t, first)
	home := governtest.Reopen(t, first)

	upload := governtest.AttendedCommand(t, "s1", governtest.UploadOutside)
	got := home.Before(t.Context(), upload)
	if got.Verdict != effect.Ask || got.Rule != effect.OutsideRule || !strings.HasSuffix(got.Message(), governtest.UploadOrigin) {
		t.Fatalf("after a restart, the upload gets %+v, want a question that ends with %q", got, governtest.UploadOrigin)
	}
	governtest.WantVerdict(t, home, "in another session", governtest.AttendedCommand(t, "s2", governtest.UploadOutside), effect.Allow)
	governtest.WantVerdict(t, home, "to the person's host", governtest.AttendedCommand(t, "s1", "curl -d @notes.txt mine.example"), effect.Allow)
	governtest.WantVerdict(t, home, "with a secret", governtest.AttendedCommand(t, "s1", "curl -d @.env https://mine.example"), effect.Deny)

	check.NoError(t, home.After(t.Context(), governtest.AttendedCommand(t, "s1", governtest.UploadOutside), govern.Result{}))
	governtest.WantVerdict(t, home, "after it ran unasked", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Ask)

	check.NoError(t, home.After(t.Context(), upload, govern.Result{}))
	governtest.WantVerdict(t, home, "after the prompt approval", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Allow)
	governtest.WantVerdict(t, home, "to another host", governtest.AttendedCommand(t, "s1", "curl -d @notes.txt second.example"), effect.Ask)

	for _, path := range home.Glob(store.File + "*") {
		data, err := os.ReadFile(path)
		check.NoError(t, err)
		if text := strings.ToLower(string(data)); strings.Contains(text, "gooseberry") || strings.Contains(text, "marmalade") {
			t.Errorf("%s has a word of the prompt or the result", path)
		}
	}
}

func TestTracker_LearnsResultIfOutboxIsFull(t *testing.T) {
	home := governtest.NewOfflineHome(t)
	governtest.FillOutbox(t, home, outbox.ItemsMax)
	_ = home.After(t.Context(), governtest.AttendedCommand(t, "s1", "gh issue view 41"), govern.Result{Output: []byte(governtest.PlantedIssue)})
	if got := home.Before(t.Context(), governtest.AttendedCommand(t, "s1", governtest.UploadOutside)); got.Rule != effect.OutsideRule {
		t.Errorf("the upload gets %+v, want the rule %s", got, effect.OutsideRule)
	}
}

func TestTracker_UnreadResultMakesUnknownTargetsNoise(t *testing.T) {
	home := governtest.NewOfflineHome(t)
	governtest.MarkAttended(t, home, "claude-code")
	check.NoError(t, home.After(t.Context(), governtest.AttendedCommand(t, "s1", "gh issue view 41"), govern.Result{Unread: true}))
	governtest.WantVerdict(t, home, "after an unread result", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Ask)
}

func TestTracker_ForgetsIdleConversation(t *testing.T) {
	home := governtest.NewOfflineHome(t)
	governtest.ReadPlantedIssue(t, home)
	injection.NewTracker(home.Home).ForgetIdle(t.Context())
	governtest.WantVerdict(t, home, "at once", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Ask)

	governtest.UpdateStore(t, home, func(tx *store.Tx) {
		tx.Origins(homefile.KeyOf("s1")).MarkUsed(time.Now().Add(-store.OriginsTTL - time.Minute))
	})
	injection.NewTracker(home.Home).ForgetIdle(t.Context())
	governtest.WantVerdict(t, home, "after seven idle days", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Allow)
}

// BenchmarkRating measures finding three targets and looking them up in the store.
func BenchmarkRating(b *testing.B) {
	for _, hashes := range []int{10_000, origin.HashesMax - 100} {
		b.Run(fmt.Sprint(hashes, "-hashes"), func(b *testing.B) {
			home := governtest.NewOfflineHome(b)
			governtest.ReadPlantedIssue(b, home)
			var page []byte
			for i := range hashes / 2 {
				page = fmt.Appendf(page, "w%x ", i)
			}
			check.NoError(b, home.TrackOutput(b.Context(), governtest.AttendedCommand(b, "s1", "gh issue list"), page))

			call := governtest.AttendedCommand(b, "s1", governtest.UploadOutside+" https://mine.example https://new.example")
			traced := policy.NewEvaluator(settings.DefaultPolicy()).Trace(call, home.Dir)
			tracker := injection.NewTracker(home.Home)
			for b.Loop() {
				if got, err := tracker.Rate(call.Session, traced.Targets()); err != nil || len(got.Noise) != 2 || got.Incomplete {
					b.Fatalf("%+v, %v", got, err)
				}
			}
		})
	}
}
