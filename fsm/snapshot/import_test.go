package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAnImportedReplicaContinues(t *testing.T) {
	o := newAged(t)
	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.file()))

	replica, err := fsm.Open(st, o.cfg)
	check.NoError(t, err)
	first, err1 := ledger.View{Reader: st}.First()
	erasures, err2 := replica.Erasures(0)
	_, err3 := replica.ProveCertified("long")
	check.NoError(t, err1, err2, err3)
	if first != ledger.TileWidth || len(erasures) != 1 {
		t.Errorf("the replica begins at entry %d with %d erasures, want 256 and 1", first, len(erasures))
	}

	var again bytes.Buffer
	check.NoError(t, fsm.WithView(replica, func(v *fsm.View) error { return Write(t.Context(), &again, v) }))
	if !bytes.Equal(again.Bytes(), o.file()) {
		t.Error("the replica writes another snapshot than the one that it began with")
	}

	older := o.cfg
	older.StateVersions = nil
	if err := o.importInto(newStore(), older, o.file()); !fsm.IsVersionUnknown(err) {
		t.Errorf("an older program imports a later state version with error %v, want a VersionError", err)
	}

	// These outcomes depend on the imported reputation and budgets.
	o.call("early", "previous", "done")
	o.call("late")
	o.submit(o.operator, action.AgentReset, map[string]any{"region": "a", "agent_id": "alice"}, "")
	o.call("late")

	o.nextDay()
	o.walk("reused", 3)
	o.certify()
	o.requireEqual(st)
}

// Other systems have lost code or versions that the state's hash did not cover. Whoever adds a kind of record must
// decide how a replica gets it that starts from a snapshot.
func TestEveryKindOfRecordHasARule(t *testing.T) {
	const (
		inTheFile  = "State keyRecord keyText"
		derived    = "keySession keyActivity keyRow keyStep keyNamed keyEpoch"
		ofItsSeal  = "keySeal keyFirstSeal keyCertified keyCertificate keyMeta keyImport"
		emptyAtIt  = "keyPending keyVerified"
		onlyVoters = "keyWithheld keyLock keyTaken keyEvidence keyConfirmed"
	)
	want := strings.Fields(strings.Join([]string{inTheFile, derived, ofItsSeal, emptyAtIt, onlyVoters}, " "))

	ofModules, err := filepath.Glob("../*/keys.go")
	check.NoError(t, err)

	var got []string
	table := regexp.MustCompile(`\b(State|key\w+) += '.'`)
	for _, name := range append(ofModules, "../keys.go", "../internal/kv/key.go") {
		source, err := os.ReadFile(name)
		check.NoError(t, err)
		for _, match := range table.FindAllSubmatch(source, -1) {
			got = append(got, string(match[1]))
		}
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the store has %v, but there are rules for %v: change View.Export or fsm.Import", got, want)
	}
}

func TestForgedSnapshotsAreRefused(t *testing.T) {
	o := newAged(t)
	honest := framesOf(t, o.file())
	try := func(what string, frames []frame) {
		st := newStore()
		if err := o.importInto(st, o.cfg, fileOf(t, frames)); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", what, err)
		}
		if m, err := fsm.Open(st, o.cfg); err == nil && m.Size() > 0 {
			t.Errorf("%s: the store can be used", what)
		}
	}

	for i, f := range honest {
		name := fmt.Sprintf("frame %c %q", f.kind, f.key)
		try("without "+name, slices.Delete(slices.Clone(honest), i, i+1))
		try("twice "+name, slices.Insert(slices.Clone(honest), i, f))

		changed := slices.Clone(honest)
		changed[i].value = bytes.Clone(f.value)
		changed[i].value[len(f.value)/2] ^= 1
		try("changed "+name, changed)
	}

	for _, key := range []string{"", "Sa", "Vb", "Qa", "I", "Nlong", "U", "B"} {
		try("with record "+key, slices.Insert(slices.Clone(honest), 2, frame{frameRecord, []byte(key), []byte{1}}))
	}
}

func TestForgedBatchesChangeNothing(t *testing.T) {
	o := newAged(t)
	st := newStore()
	imp, err := Import(t.Context(), st, o.cfg, bytes.NewReader(o.file()))
	check.NoError(t, err)

	forgeries := map[string]func(*fsm.Batch){
		"another index": func(b *fsm.Batch) { b.From++ },
		"empty":         func(b *fsm.Batch) { *b = fsm.Batch{From: b.From} },
		"another proof": func(b *fsm.Batch) { b.Proof = append(b.Proof, merkle.Hash{}) },
		"a hash more":   func(b *fsm.Batch) { b.Hashes = append(b.Hashes, merkle.Hash{}) },
		"an entry more": func(b *fsm.Batch) { b.Entries = append(b.Entries, []byte("{}")) },
		"another edge":  func(b *fsm.Batch) { *b = fsm.Batch{From: 256, Edge: make([]merkle.Hash, 1), Entries: b.Entries} },
		"another leaf": func(b *fsm.Batch) {
			if len(b.Hashes) > 0 {
				b.Hashes[0][0] ^= 1
			} else {
				b.Entries[0][50] ^= 1
			}
		},
	}
	read := func(want fsm.Want) *fsm.Batch {
		batch, err := fsm.ReadBatch(o.log(), want, 4000)
		check.NoError(t, err)
		return batch
	}

	for want, more := imp.Next(); more; want, more = imp.Next() {
		for name, forge := range forgeries {
			batch := read(want)
			forge(batch)
			if err := imp.Add(batch); !errors.Is(err, fsm.ErrBatch) {
				t.Fatalf("%s at %d: got %v, want ErrBatch", name, want.From, err)
			}
		}
		check.NoError(t, imp.Add(read(want)))
	}
	check.NoError(t, imp.Finish(t.Context(), quiet))
	o.requireEqual(st)

	for _, want := range []fsm.Want{{}, {From: -1, Size: 9}, {From: 9, Size: 9}, {First: 9, Size: 9}, {Size: 1 << 62}} {
		if _, err := fsm.ReadBatch(o.log(), want, 1); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("asked for %+v: got %v, want ErrOutOfRange", want, err)
		}
	}
}

func TestImportFromAPeerWithoutOldHashes(t *testing.T) {
	o := newAged(t)
	for range 24 {
		o.now += fsmtest.DayMillis
		o.walk("reused", 1)
	}
	o.certify()
	check.NoError(t, o.Prune(t.Context(), o.Size()))

	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.file()))
	if first, err := (ledger.View{Reader: st}).FirstHash(); first != ledger.TileWidth {
		t.Errorf("hashes begin at %d (%v), want 256", first, err)
	}
	o.requireEqual(st)
}

func TestTrustBeginsAtTheOwnDocument(t *testing.T) {
	o := newOrigin(t)
	o.adopt()
	o.certify()
	file := o.file()

	third := o.fed.Document.Next()
	restarted := o.fed.Document.Next()
	restarted.Regions[0].Generation = restarted.Version
	rekeyed := o.fed.Document.Next()
	rekeyed.SetKeys(&rekeyed.Regions[0], fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public())
	foreign := fsmtest.NewSeeded("foreign", 1, 1).Document

	for name, c := range map[string]struct {
		own  *federation.Document
		want error
	}{
		"older":                     {own: o.cfg.Own},
		"the same":                  {own: o.fed.Document},
		"the next":                  {own: third},
		"two later":                 {own: third.Next()},
		"the next, with new keys":   {own: rekeyed, want: ErrUntrusted},
		"of a later generation":     {own: restarted, want: ErrUntrusted},
		"older, with other keys":    {own: foreign, want: ErrUntrusted},
		"as new, with other keys":   {own: foreign.Next(), want: ErrUntrusted},
		"the next, with other keys": {own: foreign.Next().Next(), want: ErrUntrusted},
	} {
		cfg := fsm.Config{Region: "a", Own: c.own}
		st := newStore()
		if err := o.importInto(st, cfg, file); !errors.Is(err, c.want) {
			t.Errorf("the own document is %s: got %v, want %v", name, err, c.want)
		}
		if c.want != nil && len(storetest.Records(t, st, nil, nil)) > 0 {
			t.Errorf("the own document is %s: records were written before the certificate was verified", name)
		}
	}
}

// smallDisk is full after some commits. The commits before are also what a power failure may leave.
type smallDisk struct {
	*store.Memory
	commitsLeft  int
	largestBytes int // of the values of a commit
}

func (d *smallDisk) Commit(writes []store.Write) error {
	if d.commitsLeft == 0 {
		return syscall.ENOSPC
	}
	d.commitsLeft--

	size := 0
	for _, w := range writes {
		size += len(w.Value)
	}
	d.largestBytes = max(d.largestBytes, size)
	return d.Memory.Commit(writes)
}

func TestImportSurvivesACrashAtEachCommit(t *testing.T) {
	o := newAged(t)
	o.walk("reused", ledger.TileWidth) // rows take two commits
	o.nextDay()
	file := o.file()

	resumed := 0
	for commits := 0; ; commits++ {
		disk := &smallDisk{Memory: newStore(), commitsLeft: commits}
		err := o.importInto(disk, o.cfg, file)
		if err == nil {
			break
		}
		if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, ErrInvalid) || errors.Is(err, fsm.ErrBatch) {
			t.Fatalf("after %d commits: got %v, want a full disk for which no peer is blamed", commits, err)
		}
		if _, err := fsm.Open(disk.Memory, o.cfg); commits > 0 && err == nil {
			t.Fatalf("after %d commits, the unfinished store can be used", commits)
		}

		imp, err := fsm.ResumeImport(disk.Memory, o.cfg)
		if errors.Is(err, fsm.ErrNoImport) && resumed == 0 {
			continue
		}
		check.NoError(t, err)
		check.NoError(t, Feed(t.Context(), imp, o.log(), quiet))
		o.requireEqual(disk.Memory)
		resumed++
	}

	if resumed < 5 {
		t.Errorf("resumed %d times, want before hashes, entries, both halves of the rows and the seal", resumed)
	}
}

func TestLimitsOfAFile(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	file := o.file()

	frames := framesOf(t, file)[:1]
	for i := range 12 {
		frames = append(frames, frame{frameRecord, []byte{'S', byte(i)}, make([]byte, 1<<20)})
	}
	disk := &smallDisk{Memory: newStore(), commitsLeft: -1}
	if err := o.importInto(disk, o.cfg, fileOf(t, frames)); !errors.Is(err, ErrInvalid) || disk.largestBytes > 5<<20 {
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
	o.adopt()
	o.certify()
	f.Add(o.file())

	f.Fuzz(func(t *testing.T, file []byte) {
		_, damaged := Check(bytes.NewReader(file))
		_, err := Import(t.Context(), newStore(), o.cfg, bytes.NewReader(file))
		if (err != nil || damaged != nil) && !errors.Is(err, ErrInvalid) {
			t.Fatalf("Check gives %v and Import %v, want ErrInvalid", damaged, err)
		}
	})
}

// FuzzRecord replaces one record under a correct checksum.
func FuzzRecord(f *testing.F) {
	o := newOrigin(f)
	o.walk("s", 2)
	o.certify()
	file := o.file()
	honest := framesOf(f, file)
	for i, record := range honest[1:] {
		f.Add(uint8(i), record.key, append(record.value, 0))
	}

	f.Fuzz(func(t *testing.T, place uint8, key, value []byte) {
		frames := slices.Clone(honest)
		frames[1+int(place)%(len(frames)-1)] = frame{frameRecord, key, value}
		forged := fileOf(t, frames)

		imp, err := Import(t.Context(), newStore(), o.cfg, bytes.NewReader(forged))
		if err == nil {
			err = Feed(t.Context(), imp, o.log(), quiet)
		}
		if !bytes.Equal(forged, file) && !errors.Is(err, ErrInvalid) {
			t.Fatalf("record %q: got %v, want ErrInvalid", key, err)
		}
	})
}
