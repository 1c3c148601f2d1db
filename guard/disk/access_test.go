package disk

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"testing/synctest"
)

func TestAvoid_BlocksFileAndItsLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for a call
		dir := t.TempDir()
		locked := dir + "/locked"
		err := errors.Join(os.WriteFile(locked, nil, 0o600), os.Symlink(locked, dir+"/soft"), os.Link(locked, dir+"/hard"))
		if err != nil {
			t.Fatal(err)
		}

		for _, path := range []string{locked, dir + "/soft", dir + "/hard"} {
			d := new(Machine).Open(dir, View{})
			_, before := d.Read(path)
			d.Avoid(locked)
			if _, after := d.Read(path); before != nil || after == nil {
				t.Errorf("%s before Avoid: %v, and after it: %v; want an error only after", path, before, after)
			}
			if _, err := d.open(path); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("opening %s: %v, want %v", path, err, fs.ErrPermission)
			}
		}

		if _, err := new(Machine).Open(dir, View{}).open(os.DevNull); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("opening a device: %v, want %v", err, fs.ErrPermission)
		}
	})
}

func TestAwait_AbandonsHungFileSystem(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var machine Machine
		responds := make(chan struct{})
		hang := func() (int, error) { <-responds; return 0, nil }

		for range stallsMax {
			d := machine.Open(dir, View{})
			if d.Missed() != nil {
				t.Fatalf("below the limit of stalls: %v", d.Missed())
			}
			if _, err := await(d, hang); err == nil || d.Missed() == nil {
				t.Fatalf("an access that hangs: %v, and the disk has missed %v; want both", err, d.Missed())
			}
		}
		if machine.Open(dir, View{}).Missed() == nil {
			t.Error("at the limit of stalls, another access was started")
		}

		close(responds)
		synctest.Wait()
		if err := machine.Open(dir, View{}).Missed(); err != nil {
			t.Errorf("after the file system has responded: %v", err)
		}
	})
}
