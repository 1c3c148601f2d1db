package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFolderKeepsTwoDays(t *testing.T) {
	o := newOrigin(t)
	expect := func(when string, list []Info, want ...int64) {
		t.Helper()
		names, err := o.folder.listFileNames()
		check.NoError(t, err)
		hasSize := func(info Info, size int64) bool { return info.Size == size }
		if !slices.EqualFunc(list, want, hasSize) || len(names) != len(want) {
			t.Fatalf("%s: %d snapshots fit among the files %v, want the sizes %v", when, len(list), names, want)
		}
	}

	expect("at the first certificate", o.certify(), 1)
	o.walk("s", 1)
	expect("on the same day", o.certify(), 1)

	o.nextDay()
	o.walk("s", 1)
	second := o.Size()
	expect("on the next day", o.certify(), 1, second)

	// The restart loses the certified state, so the snapshot that is due has to wait.
	o.adopt()
	o.apply(o.fed.Certify(o.apply(fsm.EncodeSeal()).Seal))
	o.walk("s", 1)
	o.restart()
	list, err := o.folder.Update(t.Context(), o)
	check.NoError(t, err)
	expect("after a restart", list, 1, second)
	expect("under a new document", o.certify(), second, o.Size())

	other := newOrigin(t)
	other.folder = o.folder
	other.walk("other", 20)
	expect("with another ledger", other.certify(), other.Size())
}

func TestFolderAddsOnlyWholeFiles(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	file := o.file()
	folder := NewDir(t.TempDir())
	_, err := folder.Add(bytes.NewReader(file))
	check.NoError(t, err)

	flipped := bytes.Clone(file)
	flipped[len(file)/2] ^= 1
	for _, damaged := range [][]byte{nil, file[:len(file)-1], flipped, append(bytes.Clone(file), 0)} {
		if _, err := folder.Add(bytes.NewReader(damaged)); !errors.Is(err, ErrInvalid) {
			t.Errorf("added a damaged file of %d bytes: got %v, want ErrInvalid", len(damaged), err)
		}
	}

	kept, err := folder.Open(o.Size())
	check.NoError(t, err)
	got, err1 := io.ReadAll(kept)
	names, err2 := folder.listFileNames()
	check.NoError(t, err1, err2, kept.Close())
	if !bytes.Equal(got, file) || len(names) != 1 {
		t.Errorf("the folder has %v, want only the good file, unchanged", names)
	}
}

func TestRederiveBeginsAtTheOlderSnapshot(t *testing.T) {
	o := newAged(t)
	older := o.certify()[0]
	check.NoError(t, o.Prune(t.Context(), older.First()))

	result, err := o.folder.Rederive(t.Context(), o.st, newStore(), o.cfg, quiet)
	if err != nil || result.From != older.Size || result.From == o.Size() || result.Sessions != 4 {
		t.Fatalf("got %+v, %v; want four sessions, executed from entry %d on", result, err, older.Size)
	}

	result, err = NewDir(t.TempDir()).Rederive(t.Context(), o.st, newStore(), o.cfg, quiet)
	if err != nil || result.From != o.Size() {
		t.Errorf("without a snapshot: got %+v, %v; want it to say that nothing was executed", result, err)
	}

	wrongEntry := binary.BigEndian.AppendUint64(nil, uint64(o.Size()-1))
	for _, damage := range []store.Write{
		{Key: []byte("Nlong"), Value: wrongEntry},
		{Key: []byte("Nlong"), Delete: true},
		{Key: []byte("Sagent/alice"), Delete: true},
	} {
		damaged, err := o.st.Clone()
		check.NoError(t, err, damaged.Commit([]store.Write{damage}))
		if _, err := o.folder.Rederive(t.Context(), damaged, newStore(), o.cfg, quiet); !errors.Is(err, fsm.ErrDiverged) {
			t.Errorf("with a damaged record %q: got %v, want ErrDiverged", damage.Key, err)
		}
	}
}
