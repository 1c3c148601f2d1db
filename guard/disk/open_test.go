package disk

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"testing/synctest"
)

func TestAnAvoidedFileIsNotOpened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for a call
		dir := t.TempDir()
		locked := dir + "/locked"
		err := errors.Join(os.WriteFile(locked, nil, 0o600), os.Symlink(locked, dir+"/soft"), os.Link(locked, dir+"/hard"))
		if err != nil {
			t.Fatal(err)
		}

		for _, path := range []string{locked, dir + "/soft", dir + "/hard"} {
			d := New(dir, View{})
			_, before := d.Read(path)
			d.Avoid(locked)
			if _, after := d.Read(path); !before || after {
				t.Errorf("%s is read before Avoid: %v, and after it: %v; want only before", path, before, after)
			}
			if _, err := d.open(path); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("opening %s: %v, want %v", path, err, fs.ErrPermission)
			}
		}

		if _, err := New(dir, View{}).open(os.DevNull); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("opening a device: %v, want %v", err, fs.ErrPermission)
		}
	})
}
