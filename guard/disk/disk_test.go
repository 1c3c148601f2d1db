package disk_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/test/kit/check"

	"github.com/bizra/bizra/guard/disk"
)

func TestResolve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for a call
		dir, err := filepath.EvalSymlinks(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(dir+"/real/deep", 0o755); err != nil {
			t.Fatal(err)
		}

		for name, target := range map[string]string{
			"link": "real",
			"up":   "real/deep/..",
			"loop": "loop",
			"far":  dir + "/real/deep",
		} {
			if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}

		for path, want := range map[string]string{
			"/real/a":  "/real/a",
			"/link":    "/link", // deleting it keeps its target
			"/link/.":  "/real",
			"/link/a":  "/real/a",
			"/up/a":    "/real/a",
			"/far/a/b": "/real/deep/a/b",
			"/none/a":  "/none/a",
			"/loop/a":  "",
		} {
			got, ok := new(disk.Machine).Open(dir, disk.View{}).Resolve(dir + path)
			if ok != (want != "") || ok && got != dir+want {
				t.Errorf("%s: got %s, %v; want %s", path, strings.TrimPrefix(got, dir), ok, want)
			}
		}
	})
}

func TestRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for a call
		dir := t.TempDir()
		for name, size := range map[string]int{"small": 10, "large": 1<<20 + 1} {
			if err := os.WriteFile(filepath.Join(dir, name), make([]byte, size), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		d := new(disk.Machine).Open(dir, disk.View{})
		if text, err := d.Read(dir + "/small"); err != nil || len(text) != 10 {
			t.Errorf("a small file: got %d bytes, %v", len(text), err)
		}

		for _, name := range []string{"/none", "/", "/small/a"} {
			if _, err := d.Read(dir + name); !errors.Is(err, disk.ErrAbsent) {
				t.Errorf("%s: %v, want %v", name, err, disk.ErrAbsent)
			}
		}

		var unseen *disk.UnseenError
		if _, err := d.Read(dir + "/large"); !errors.As(err, &unseen) || d.Missed() != nil {
			t.Errorf("a large file: %v, and the disk has missed %v; want only this file unseen", err, d.Missed())
		}

		for range 20_000 {
			d.IsDir(dir)
		}

		if _, err := d.Read(dir + "/small"); !errors.As(err, &unseen) || d.Missed() == nil {
			t.Errorf("after all looks were used up: %v, and the disk has missed %v; want both", err, d.Missed())
		}
	})
}

func TestOpen_ReturnsNilWithoutProject(t *testing.T) {
	if d := new(disk.Machine).Open(t.TempDir()+"/none", disk.View{}); d != nil {
		t.Error("there is a disk for a project that is not there")
	}
}

func TestRead_LimitsBytesOfCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := check.Must(filepath.EvalSymlinks(t.TempDir()))
		text := strings.Repeat("a", 1<<20+1)
		d := new(disk.Machine).Open(dir, disk.View{Files: map[string]string{dir + "/large": text, dir + "/fits": text[1:]}})
		if _, err := d.Read(dir + "/large"); !strings.Contains(fmt.Sprint(err), "larger than 1 MiB") {
			t.Errorf("a large file of the view: %v, want it unseen", err)
		}

		for range 17 {
			_, err := d.Read(dir + "/fits")
			check.NoError(t, err)
		}
		if _, err := d.Read(dir + "/fits"); err == nil || !strings.Contains(fmt.Sprint(d.Missed()), "more than 16 MiB") {
			t.Errorf("after 17 MiB: %v, and the disk has missed %v; want the limit", err, d.Missed())
		}
	})
}
