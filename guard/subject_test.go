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
