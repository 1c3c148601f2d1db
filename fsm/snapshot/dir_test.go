package snapshot

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDir_KeepsLatestTwoSnapshots(t *testing.T) {
	o := newOrigin(t)
	expect := func(when string, list []Info, want ...int64) {
		t.Helper()
		names, err := o.dir.listFileNames()
		check.NoError(t, err)
		hasSize := func(info Info, size int64) bool { return info.Size == size }
		if !slices.EqualFunc(list, want, hasSize) || len(names) != len(want) {
			t.Fatalf("%s: %d snapshots fit among the files %v, want the sizes %v", when, len(list), names, want)
		}
	}

	expect("at the first certificate", o.certify(), 1)
	o.advanceSession("s", 1)
	expect("on the same day", o.certify(), 1)

	o.advanceDay()
	o.advanceSession("s", 1)
	second := o.Size()
	expect("on the next day", o.certify(), 1, second)

	// The restart loses the certified state, so the snapshot that is due has to wait.
	o.adoptNextDocument()
	o.apply(o.fed.Certify(o.apply(fsm.EncodeSeal()).Checkpoint))
	o.advanceSession("s", 1)
	o.restart()
	list, err := o.dir.Update(t.Context(), o)
	check.NoError(t, err)
	expect("after a restart", list, 1, second)
	expect("under a new document", o.certify(), second, o.Size())

	other := newOrigin(t)
	other.dir = o.dir
	other.advanceSession("other", 20)
	expect("with another ledger", other.certify(), other.Size())
}

func TestDir_AddRejectsDamagedFiles(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	file := o.snapshotFile()
	dir := NewDir(t.TempDir())
	_, err := dir.Add(bytes.NewReader(file))
	check.NoError(t, err)

	flipped := bytes.Clone(file)
	flipped[len(file)/2] ^= 1
	for _, damaged := range [][]byte{nil, file[:len(file)-1], flipped, append(bytes.Clone(file), 0)} {
		if _, err := dir.Add(bytes.NewReader(damaged)); !errors.Is(err, ErrInvalid) {
			t.Errorf("added a damaged file of %d bytes: got %v, want ErrInvalid", len(damaged), err)
		}
	}

	kept, err := dir.Open(o.Size())
	check.NoError(t, err)
	got, err1 := io.ReadAll(kept)
	names, err2 := dir.listFileNames()
	check.NoError(t, err1, err2, kept.Close())
	if !bytes.Equal(got, file) || len(names) != 1 {
		t.Errorf("the directory has %v, want only the good file, unchanged", names)
	}
}
