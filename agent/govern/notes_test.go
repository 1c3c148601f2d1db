package govern

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheUserSeesEachNoteOnce(t *testing.T) {
	h := newHome(t)
	session := Session{Memories: func(context.Context, *Governor) []Note { return []Note{{"id", "use python3"}} }}
	for _, first := range []bool{true, false} {
		forAgent, forUser := h.sessionNotes(t.Context(), session)
		if !strings.Contains(forAgent, "python3") || strings.Contains(forUser, "python3") != first {
			t.Errorf("first session: %v; the agent gets %q and the user %q", first, forAgent, forUser)
		}
	}
}

func TestNotesAreLimited(t *testing.T) {
	h := newHome(t)
	room := notesBytesMax - len(notesHeading+"\n- ")
	for size, want := range map[int]int{room: notesBytesMax, room + 1: 0} {
		told, _ := h.sessionNotes(t.Context(), Session{
			Memories: func(context.Context, *Governor) []Note { return []Note{{"id", strings.Repeat("z", size)}} },
		})
		if len(told) != want {
			t.Errorf("with a note of %d bytes the agent gets %d, want %d", size, len(told), want)
		}
	}

	if seen, err := os.ReadFile(h.Path(dirMemory, "seen.json")); string(seen) != "[\"id\"]\n" {
		t.Errorf("the home keeps %q, %v, want only the id", seen, err)
	}
}

func TestSlowRegionDoesNotDelayASession(t *testing.T) {
	h := newHome(t)
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		told, _ := h.sessionNotes(t.Context(), Session{
			Folder:   "/home/ada/shop",
			Memories: func(ctx context.Context, _ *Governor) []Note { <-ctx.Done(); return nil },
		})
		if took := time.Since(began); took != recallTimeout || told != "" {
			t.Errorf("after %v the agent gets %q, want no notes after %v", took, told, recallTimeout)
		}
	})
}
