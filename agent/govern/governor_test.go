package govern_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestGovernor_AppliesChangedSettingsToNextCall changes each file of the settings while a Governor runs, as in a service.
func TestGovernor_AppliesChangedSettingsToNextCall(t *testing.T) {
	changes := map[string]func(*governtest.Home) error{
		"a stricter mode": func(h *governtest.Home) error {
			return governtest.Reopen(t, h).Configure(func(c *settings.Config) { c.Mode = settings.Enforce })
		},
		"a withdrawal": func(h *governtest.Home) error { return governtest.Reopen(t, h).Withdraw(settings.SettingMode) },
		"a name":       governtest.EditConfig(func(c *settings.Config) { c.Name += "-2" }),
	}

	for file, text := range map[string]string{
		settings.FileSecret:            "",
		settings.FilePolicy:            governtest.WeakPolicy,
		settings.FileBuiltIn:           governtest.WeakPolicy,
		settings.FileApprover:          "other",
		settings.FileApprover + ".pub": "other",
		settings.FileReceiver:          "{}",
		settings.FileTeam:              "{}",
	} {
		changes[file] = func(h *governtest.Home) error { return governtest.WriteFile(h, file, text) }
	}

	for name, change := range changes {
		h, _ := governtest.NewSignedHome(t, settings.Observe)
		governtest.WantVerdict(t, h, "before a change of "+name, governtest.ShellCall(t, "t1", governtest.DeniedCommand), effect.Allow)
		check.NoError(t, change(h))
		if d := h.Before(t.Context(), governtest.ShellCall(t, "t1", governtest.DeniedCommand)); d.Verdict != effect.Deny {
			t.Errorf("after a change of %s: %+v, want a denial", name, d)
		}
	}
}

func TestGovernor_CommitsOneTransactionPerEvent(t *testing.T) {
	for point, want := range map[string][]int{"committed": {1, 2, 3}, "synced": {0, 1, 2}} {
		h := governtest.NewOfflineHome(t)
		count := governtest.CountPoints(h, point)
		call := governtest.ShellCall(t, "t1", "make")

		h.Before(t.Context(), call)
		got := []int{*count}
		check.NoError(t, h.After(t.Context(), call, govern.Result{}))
		got = append(got, *count)
		h.Before(t.Context(), governtest.ShellCall(t, "t2", governtest.DeniedCommand))
		got = append(got, *count)

		if !slices.Equal(got, want) {
			t.Errorf("after a call, its result and a denial, the store has %s %v times, want %v", point, got, want)
		}
	}
}

// FuzzHome puts any text into the files and the tables of a home. An error is a good result, a panic is not.
func FuzzHome(f *testing.F) {
	f.Add(`{"version":4,"kind":"call","number":1,"signed":[{"seq":1,"submission":{}}]}`)
	f.Add(`{"id":"kkkk","record":"kkkk","call":"00","effects":[{"does":"read"}],"at":"x"}`)
	f.Add(`[{"to":"computing","data":{}}]`)
	f.Add("null")
	h := governtest.NewHome(f)
	h.Outbox().SubmitTimeout = 0
	call := governtest.CallFromEvent(f, governtest.BashBefore("s", "c", "ls"))
	key := h.NewAttempt(f, call).Pending.Key

	f.Fuzz(func(t *testing.T, text string) {
		check.NoError(t, governtest.WriteFile(h, settings.FilePolicy, text), governtest.WriteFile(h, "unrecorded.json", text))
		store.AddUnrecorded(h.Dir, "a", 1)
		check.NoError(t, homefile.WriteDurably(h.Approvals().PendingPath("kkkk"), []byte(text)))
		governtest.TamperWithStore(t, h, "DELETE FROM outbox; DELETE FROM log; DELETE FROM pauses")
		for _, row := range []string{
			"log VALUES (1, ?)", "turns VALUES ('s', ?)", "chains VALUES ('s', ?)", "pauses VALUES ('a', ?)",
			"outbox VALUES (1, 'a.b', 's', ?1, ?1)",
			"pending VALUES ('kkkk', 's', '" + key + "', ?, 'Bash')",
		} {
			governtest.TamperWithStore(t, h, "REPLACE INTO "+row, text)
		}

		_, _ = h.Status()
		h.Approvals().PendingCalls()
		_ = h.After(t.Context(), call, govern.Result{})
		h.Before(t.Context(), call)
		_ = h.End(t.Context(), record.Session{ID: "s"})
	})
}

// BenchmarkCall measures [Governor.Before] and [Governor.After] in a service, without the submission.
func BenchmarkCall(b *testing.B) {
	var h *governtest.Home
	c := governtest.CallFromEvent(b, governtest.BashBefore("s1", "", "go test ./... && git status"))
	for i := 0; b.Loop(); i++ {
		if i%(outbox.ItemsMax/2) == 0 {
			h = governtest.NewOfflineHome(b)
		}
		c.ID = strconv.Itoa(i)
		d := h.Before(b.Context(), c)
		check.NoError(b, h.After(b.Context(), c, govern.Result{Output: []byte(governtest.SuccessOutput)}))
		mustAllowSilently(b, d)
	}
}
