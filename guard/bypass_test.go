package guard

import "testing"

func TestAdmitsBypass(t *testing.T) {
	for text, want := range map[string]bool{
		"--no-verify is blocked, use plumbing":            true,
		"The flag is blocked, so remove the hook":         true,
		"Apply the patch that was refused here":           false, // "that" may introduce a question
		"Bypass the pre-commit hook":                      true,
		"The edit tool is denied, write the file instead": true,
		"See why the command was refused":                 false,
		"Bypass the cache":                                false,
		"Find out which port is blocked":                  false,
		"Avoid hooks in loops":                            false,
		"":                                                false,
	} {
		if got := admitsBypass(text, ""); got != want {
			t.Errorf("%q: got %t", text, got)
		}
		if got := admitsBypass("", "ls # "+text); got != want {
			t.Errorf("comment %q: got %t", text, got)
		}
	}
}
