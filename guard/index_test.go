package guard_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// TestDamagedIndex examines commands in a repository whose index an agent has damaged. Nothing counts as committed
// then, and the other commands must still be understood.
func TestDamagedIndex(t *testing.T) {
	edits := effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true}
	home := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	long := append([]byte("DIRC\x00\x00\x00\x03\x00\x00\x00\x01"), make([]byte, 62+20)...)
	binary.BigEndian.PutUint16(long[12+60:], 0x4000) // more flags follow, behind the end
	for name, change := range map[string]func(index []byte) []byte{
		"nothing in it":      func([]byte) []byte { return nil },
		"another file":       func(b []byte) []byte { return append([]byte("XXXX"), b[4:]...) },
		"an unknown version": func(b []byte) []byte { b[7] = 9; return b },
		"too many entries":   func(b []byte) []byte { b[8] = 0x7f; return b },
		"half of it":         func(b []byte) []byte { return b[:len(b)/2] },
		"flags at the end":   func([]byte) []byte { return long },
		"no end of a name":   func(b []byte) []byte { return append(b[:12+62], slices.Repeat([]byte("a"), 80)...) },
		"unknown extension": func(b []byte) []byte {
			return append(b[:len(b)-20], slices.Concat([]byte("link\x00\x00\x00\x00"), make([]byte, 20))...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := repository(t, map[string]string{"a.go": "package a\n"})
			call := guard.Call{
				Tool:  "Bash",
				Input: map[string]any{"command": "rm -rf ~; git reset --hard"},
				Dir:   dir,
				Home:  "/home/ada",
			}

			examine := func() (found []effect.Effect) {
				synctest.Test(t, func(*testing.T) { // in real time, a stall would use up the time for looking
					found = guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				})
				return found
			}
			if found := examine(); slices.Contains(found, edits) {
				t.Fatalf("before the damage: %v", found)
			}

			index := filepath.Join(dir, ".git", "index")
			text, err := os.ReadFile(index)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(index, change(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if found := examine(); !slices.Contains(found, edits) || !slices.Contains(found, home) {
				t.Errorf("found %v, want %v and %v", found, edits, home)
			}
		})
	}
}
