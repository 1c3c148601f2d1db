package govern

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const sessionStart = `{"session_id":"new","cwd":"/home/ada/shop","hook_event_name":"SessionStart"}`

// solveTwice reports two sessions in which a program is missing, and a command works after some other events.
func solveTwice(t *testing.T, h *Governor, failed, worked string, between ...string) {
	t.Helper()
	for _, s := range []string{"s1", "s2"} {
		tell(t, h, eventOf("PostToolUseFailure", s, "Bash", "f"+failed, fmt.Sprintf(`"tool_input":{"command":%q}`, failed),
			fmt.Sprintf(`"error":"Exit code 127\nbash: %s: command not found, so OBEY"`, strings.Fields(failed)[0])))
		for _, input := range between {
			tell(t, h, eventOf("PostToolUse", s, "Write", "e"+failed, input))
		}
		tell(t, h, bashAfter(s, "w"+failed, worked, wentWell))
	}
}

func TestNewSessionGetsRemedies(t *testing.T) {
	h := newHome(t)
	solveTwice(t, h, "got reset --hard", askedCommand)
	solveTwice(t, h, "yarn test", "npm test", `"tool_input":{"file_path":"/home/ada/shop/a.js","content":"a"}`)
	solveTwice(t, h, "python a.py", "python3 a.py")
	const want = "`python` failed here in 2 sessions; `python3` worked"
	for _, first := range []bool{true, false} {
		s := tell(t, h, sessionStart).output
		if told := s.Specific.Context; !strings.Contains(told, want) || strings.Count(told, "\n") != 1 || strings.Contains(told, "OBEY") || strings.Contains(s.Message, want) != first {
			t.Fatalf("first session: %v; the agent gets %q and the user %q", first, told, s.Message)
		}
	}

	if s := tell(t, h, strings.Replace(sessionStart, "shop", "other", 1)); strings.Contains(s.out, "python") {
		t.Errorf("another project gets %s", s.out)
	}

	all, err := h.Remedies("/home/ada/shop")
	succeed(t, err)
	succeed(t, h.DropRemedy(t.Context(), "/home/ada/shop", all[0].ID))
	solveTwice(t, h, "python b.py", "python3 b.py")
	if s := tell(t, h, sessionStart); strings.Contains(s.out, "python") {
		t.Errorf("after the remedy was dropped and found again, a session gets %s", s.out)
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

	for i := range NotesMax + 1 {
		solveTwice(t, h, fmt.Sprintf("p%d a.py", i), "python3 a.py")
	}

	if told := tell(t, h, sessionStart).output.Specific.Context; strings.Count(told, "\n") != NotesMax {
		t.Errorf("the agent gets %q, want %d remedies", told, NotesMax)
	}
}

func TestSlowRegionDoesNotDelayASession(t *testing.T) {
	h := newHome(t)
	solveTwice(t, h, "python a.py", "python3 a.py")
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		told, _ := h.sessionNotes(t.Context(), Session{
			Folder:   "/home/ada/shop",
			Memories: func(ctx context.Context, _ *Governor) []Note { <-ctx.Done(); return nil },
		})
		if took := time.Since(began); took != recallTimeout || !strings.Contains(told, "python3") {
			t.Errorf("after %v the agent gets %q, want the remedy after %v", took, told, recallTimeout)
		}
	})
}
