package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// rawImport has the arguments of [fsm.BeginImport], which leaves signatures to its caller.
type rawImport struct {
	point   checkpoint.Checkpoint
	seal    int64
	records []frame
}

func (o *origin) rawImport() *rawImport {
	frames := framesOf(o.t, o.file())
	point, err := checkpoint.ParseUnverified(frames[0].value)
	check.NoError(o.t, err)
	return &rawImport{point: *point, records: slices.DeleteFunc(frames, func(f frame) bool { return f.kind != frameRecord })}
}

func (r *rawImport) begin(o *origin, st store.Store) error {
	note, err := checkpoint.Sign(&r.point, o.fed.LogKeys["a"])
	check.NoError(o.t, err)

	_, err = fsm.BeginImport(o.t.Context(), st, o.cfg, note, r.seal, func(yield func(fsm.SnapshotRecord, error) bool) {
		for _, f := range r.records {
			if !yield(fsm.SnapshotRecord{Key: f.key, Value: f.value}, nil) {
				return
			}
		}
	})
	return err
}

// record returns the first record whose key has a prefix.
func (r *rawImport) record(prefix string) *frame {
	return &r.records[slices.IndexFunc(r.records, func(f frame) bool { return bytes.HasPrefix(f.key, []byte(prefix)) })]
}

// setHorizon changes the first field of the history, which is the last field of the head.
func (r *rawImport) setHorizon(t *testing.T, horizon int64) {
	record := r.record("Shead")
	var head []any
	check.NoError(t, cbor.Unmarshal(record.value, &head))
	history, _ := head[len(head)-1].([]any)
	history[0] = horizon

	var err error
	record.value, err = cbor.Marshal(head)
	check.NoError(t, err)
}

// The state hash is compared last, so it cannot protect the importer's memory from these.
func TestMalformedSnapshotsAreRefusedBeforeTheyAreHashed(t *testing.T) {
	o := newOrigin(t)
	o.walk("s", 0)
	o.walk("other", 0)
	o.certify()
	check.NoError(t, o.rawImport().begin(o, newStore()))

	for name, c := range map[string]struct {
		forge func(*rawImport)
		want  string
	}{
		"another region":               {func(r *rawImport) { r.point.Origin += "b" }, `of region "ab"`},
		"a negative seal":              {func(r *rawImport) { r.seal = -1 }, "checkpoint -1 (3 entries)"},
		"more seals than entries":      {func(r *rawImport) { r.seal = 3 }, "checkpoint 3 (3 entries)"},
		"a negative horizon":           {func(r *rawImport) { r.setHorizon(t, -1) }, "horizon is entry -1"},
		"a horizon at the end":         {func(r *rawImport) { r.setHorizon(t, 3) }, "horizon is entry 3"},
		"a session before the horizon": {func(r *rawImport) { r.setHorizon(t, 2) }, "after the horizon"},
		"a session after the end":      {func(r *rawImport) { r.record("U").key[8] = 3 }, "after the horizon"},
		"a misfiled document":          {func(r *rawImport) { r.record("B").key[1]++ }, "no entry references"},
		"state after sessions": {func(r *rawImport) {
			r.records = append(r.records, frame{key: []byte("Szz"), value: []byte{1}})
		}, "out of order"},
		"an activity map above 1 GiB": {func(r *rawImport) {
			r.point.Size = 1<<33 + 1
			r.record("U").key = []byte("U") // if the limit fails, this stops the import before it hashes the map
		}, "horizon is entry 0"},
	} {
		forged := o.rawImport()
		c.forge(forged)
		if err := forged.begin(o, newStore()); !errors.Is(err, fsm.ErrSnapshot) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("import with %s: got %v, want ErrSnapshot with %q", name, err, c.want)
		}
	}
}

func TestAKeptEntryWithAFalseIndexIsRefused(t *testing.T) {
	o := newOrigin(t)
	o.adopt()
	o.certify()
	check.NoError(t, o.rawImport().begin(o, newStore()))

	misfiled := o.rawImport()
	key := misfiled.record("Skept/").key
	key[len(key)-1]++

	shortened := o.rawImport()
	shortened.point.Size-- // the adoption is the last entry

	for name, forged := range map[string]*rawImport{"under another index": misfiled, "after the end": shortened} {
		const want = "it has entry"
		err := forged.begin(o, newStore())
		if !errors.Is(err, fsm.ErrSnapshot) || !strings.Contains(err.Error(), want) {
			t.Errorf("import with a kept entry %s: got %v, want ErrSnapshot with %q", name, err, want)
		}
	}
}

func TestSmallRecordsAreCommittedInBoundedBatches(t *testing.T) {
	o := newOrigin(t)
	o.certify()

	for records, wantCommits := range map[int]int{10: 1, 4100: 2} {
		junk := o.rawImport()
		junk.records = nil
		for i := range records {
			junk.records = append(junk.records, frame{key: fmt.Appendf(nil, "S%04d", i), value: []byte{1}})
		}

		const room = 10
		disk := &smallDisk{Memory: newStore(), commitsLeft: room}
		err := junk.begin(o, disk)
		if commits := room - disk.commitsLeft; !errors.Is(err, fsm.ErrSnapshot) || commits != wantCommits {
			t.Errorf("%d junk records: got %v after %d commits, want ErrSnapshot after %d", records, err, commits, wantCommits)
		}
	}
}

func TestAnAdoptionAfterTheCertificateIsRefused(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	frames := framesOf(t, o.file())
	o.adopt()
	o.certify()
	adoption := framesOf(t, o.file())[1]

	file := fileOf(t, slices.Insert(frames, 1, adoption))
	if err := o.importInto(newStore(), o.cfg, file); !errors.Is(err, ErrUntrusted) {
		t.Errorf("import of version 1 with the adoption of version 2: got %v, want ErrUntrusted", err)
	}
}

func TestAHeaderWithAFalseHorizonIsRefused(t *testing.T) {
	o := newAged(t)
	frames := framesOf(t, o.file())
	header := frames[0].key
	clear(header[len(header)-8:])

	if err := o.importInto(newStore(), o.cfg, fileOf(t, frames)); !errors.Is(err, ErrInvalid) {
		t.Errorf("import of an aged snapshot that claims horizon 0: got %v, want ErrInvalid", err)
	}
}

func TestAnImportChecksItsArguments(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	if err := o.importInto(newStore(), fsm.Config{Region: "a"}, o.file()); err == nil {
		t.Error("import without a trusted document: got no error, want one")
	}
	if err := o.folder.Verify(t.Context(), 99, certificate.NewClient(o.cfg.Own)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("verify a missing snapshot: got %v, want ErrNotExist", err)
	}

	st := newStore()
	check.NoError(t, o.rawImport().begin(o, st))
	if _, err := fsm.ResumeImport(st, fsm.Config{Region: "b"}); !errors.Is(err, fsm.ErrNoImport) {
		t.Errorf("resume the import of region a as region b: got %v, want ErrNoImport", err)
	}

	imp, err := fsm.ResumeImport(st, o.cfg)
	check.NoError(t, err)
	for name, batch := range map[string]*fsm.Batch{
		"before entry 0":        {From: -ledger.TileWidth, Hashes: make([]merkle.Hash, 1)},
		"after the first entry": {From: ledger.TileWidth, Entries: make([][]byte, 1)},
		"above the limit":       {Entries: make([][]byte, fsm.BatchItemsMax+1)},
	} {
		want := fmt.Sprintf("%d entries starting at index %d", len(batch.Entries), batch.From)
		if err := imp.Add(batch); !errors.Is(err, fsm.ErrBatch) || !strings.Contains(err.Error(), want) {
			t.Errorf("add a batch %s: got %v, want ErrBatch with %q", name, err, want)
		}
	}
}

func TestDamagedVerificationsAreNeitherUsedNorReplaced(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.file()))
	check.NoError(t, st.Commit([]store.Write{{Key: []byte("J"), Value: []byte{0xff}}}))
	mirror, err := fsm.Open(st, o.cfg)
	check.NoError(t, err)

	readErr := fsm.WithView(mirror, func(v *fsm.View) error {
		_, _, err := v.VerifiedFrom(o.cfg.Own)
		return err
	})
	writeErr := mirror.RecordVerification(fsm.Verification{Version: 1, Size: 1})
	if readErr == nil || writeErr == nil {
		t.Errorf("reading the damaged record gives %v, and adding to it %v; want two errors", readErr, writeErr)
	}
}
