package snapshot

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestFile_EnforcesSizeLimits(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	file := o.snapshotFile()

	frames := decodeFrames(t, file)[:1]
	for i := range 12 {
		frames = append(frames, frame{frameRecord, []byte{'S', byte(i)}, make([]byte, 1<<20)})
	}
	disk := &limitedStore{Memory: newStore(), commitsLeft: -1}
	if err := o.importInto(disk, o.cfg, encodeFrames(t, frames)); !errors.Is(err, ErrInvalid) || disk.largestBytes > 5<<20 {
		t.Errorf("12 MiB of junk: got %v and a commit of %d bytes, want ErrInvalid and 5 MiB", err, disk.largestBytes)
	}

	r := newFrameReader(bytes.NewReader(file))
	w := newFrameWriter(io.Discard)
	r.remaining = framePrefixBytes
	w.remaining = framePrefixBytes
	if !errors.Is(r.readFrame(), ErrInvalid) || w.finish() == nil {
		t.Error("a file beyond the limit was read or written")
	}
	if _, err := Check(strings.NewReader("H\x00\x00\xff\xff\xff\xff")); !strings.Contains(err.Error(), "a value of") {
		t.Errorf("a frame of 4 GiB gives %v, want it refused for its length", err)
	}
}

func FuzzFile(f *testing.F) {
	o := newOrigin(f)
	o.adoptNextDocument()
	o.certify()
	f.Add(o.snapshotFile())

	f.Fuzz(func(t *testing.T, file []byte) {
		_, damaged := Check(bytes.NewReader(file))
		_, err := Import(t.Context(), newStore(), o.cfg, bytes.NewReader(file))
		if (err != nil || damaged != nil) && !errors.Is(err, ErrInvalid) {
			t.Fatalf("Check gives %v and Import %v, want ErrInvalid", damaged, err)
		}
	})
}
