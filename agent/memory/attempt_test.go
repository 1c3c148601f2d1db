package memory

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestReview_PendingMemoryDetectsEditsAndExpires(t *testing.T) {
	home := newHome(t)
	requests := approval.NewManager(home)
	attempt, err := New(home, "a", "/p").evaluateNote(t.Context(), &client.Note{Scope: "team:a", Text: "quokka"})
	check.NoError(t, err)
	pending, err := attempt.requestApproval(t.Context())
	check.NoError(t, err)
	w, err := requests.PendingCall(pending.PendingID)
	check.NoError(t, err)

	stored, err := os.ReadFile(requests.PendingPath(w.ID))
	if err != nil {
		t.Fatal(err)
	}

	for _, edit := range [][2]string{
		{"", ""},
		{"quokka", "wombat"},
		{"team:a", "team:b"},
		{`"remote"`, `"project"`},
		{`"quokka"`, `"harmless","Text":"quokka"`},
		{w.At, "2001-01-01T00:00:00.000Z"},
	} {
		if err := os.WriteFile(requests.PendingPath(w.ID), bytes.Replace(stored, []byte(edit[0]), []byte(edit[1]), 1), homefile.FileMode); err != nil {
			t.Fatal(err)
		}
		if _, err := requests.PendingCall(w.ID); (err == nil) != (edit[0] == "") {
			t.Errorf("after the edit %q: %v, want an error only after a change", edit, err)
		}
	}

	w.ExpiresAt = time.Now()
	check.NoError(t, homefile.WriteJSON(requests.PendingPath(w.ID), w, false))

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, _ = govern.New(home).Flush(ended) // it only tidies the home

	check.NoError(t, filepath.WalkDir(home.Dir, func(path string, _ fs.DirEntry, err error) error {
		if text, _ := os.ReadFile(path); bytes.Contains(text, []byte("quokka")) {
			t.Errorf("%s keeps the text of an expired request", path)
		}
		return err
	}))
}

func TestReview_ConditionReadsMemoryText(t *testing.T) {
	home := newHome(t)
	rules := `rules: [{name: notes, deny: {tool: memory}, when: 'args.text == "large"'}]`
	check.NoError(t, os.WriteFile(home.Path(settings.FileRules), []byte(rules), homefile.FileMode))

	for text, want := range map[string]bool{"small": true, "large": false} {
		attempt, err := New(home, "a", "").evaluateNote(t.Context(), &client.Note{Scope: "person", Text: text})
		if got := err == nil && attempt.ruled.Verdict == effect.Allow; got != want || (err == nil) != want {
			t.Errorf("the memory %q is allowed: %v (%v), want %v", text, got, err, want)
		}
	}
}
