package guard_test

import (
	"testing"

	"github.com/bizra/bizra/guard"
)

func TestSubject_EmptyIfAmbiguous(t *testing.T) {
	for _, c := range []struct {
		tool  string
		input map[string]any
		want  string
	}{
		{"exec_command", map[string]any{"cmd": "make"}, "make"},
		{"exec_command", map[string]any{"cmd": "make", "command": "ls"}, ""},
		{"run_shell_command", map[string]any{"command": "make", "directory": "api"}, "make"},
		{"Read", map[string]any{"file_path": "a", "path": "b"}, ""},
	} {
		if got, _ := guard.Subject(c.tool, c.input); got != c.want {
			t.Errorf("%s %v: the subject is %q, want %q", c.tool, c.input, got, c.want)
		}
	}
}

func TestSubject_EmptyIfTooManyInterpretations(t *testing.T) {
	// Every interpretation has the same path. Only their number differs.
	input := map[string]any{"file_path": "a", "path": "a", "filename": "a", "file": "a"}
	if got, _ := guard.Subject("Write", input); got != "a" {
		t.Errorf("with few interpretations, the subject is %q, want a", got)
	}

	for _, name := range []string{"content", "new_string", "new_str", "file_text", "text"} {
		input[name] = "x"
	}
	if got, _ := guard.Subject("Write", input); got != "" {
		t.Errorf("with too many interpretations, the subject is %q, want none", got)
	}
}
