package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestImport_ReplicaMatchesOrigin(t *testing.T) {
	o := newOriginWithHistory(t)
	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.snapshotFile()))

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
	if !bytes.Equal(again.Bytes(), o.snapshotFile()) {
		t.Error("the replica writes another snapshot than the one that it began with")
	}

	older := o.cfg
	older.StateVersions = nil
	if err := o.importInto(newStore(), older, o.snapshotFile()); !fsm.IsVersionUnknown(err) {
		t.Errorf("an older program imports a later state version with error %v, want a VersionError", err)
	}

	// These outcomes depend on the imported reputation and budgets.
	o.submitCall("early", "previous", "done")
	o.submitCall("late")
	o.submit(o.operator, action.AgentReset, map[string]any{"region": "a", "agent_id": "alice"}, "")
	o.submitCall("late")

	o.advanceDay()
	o.advanceSession("reused", 3)
	o.certify()
	o.requireEqual(st)
}

// Other systems have lost code or versions that the state's hash did not cover. Whoever adds a kind of record must
// decide how a replica gets it that starts from a snapshot.
func TestImport_CoversEveryTable(t *testing.T) {
	const (
		inTheFile       = "State keyRecord keyText"
		derived         = "keySession keyActivity keyRow keyStep keyReference keyEpoch"
		ofItsCheckpoint = "keyCheckpoint keyFirstCheckpoint keyCertified keyCertificate keyMeta keyImport"
		emptyAtIt       = "keyDirty keyVerified"
		onlyVoters      = "keyWithheld keyLock keyHandover keyEvidence keyConfirmed"
	)
	want := strings.Fields(strings.Join([]string{inTheFile, derived, ofItsCheckpoint, emptyAtIt, onlyVoters}, " "))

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

func TestImport_RejectsForgedFrames(t *testing.T) {
	o := newOriginWithHistory(t)
	honest := decodeFrames(t, o.snapshotFile())
	try := func(what string, frames []frame) {
		st := newStore()
		if err := o.importInto(st, o.cfg, encodeFrames(t, frames)); !errors.Is(err, ErrInvalid) {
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

func TestImport_RejectsForgedSignatures(t *testing.T) {
	o := newOrigin(t)
	o.adoptNextDocument()
	o.certify()
	frames := decodeFrames(t, o.snapshotFile()) // the certificate, the adoption of version 2, and the records
	withFrame := func(i int, value []byte) []byte {
		changed := slices.Clone(frames)
		changed[i].value = value
		return encodeFrames(t, changed)
	}

	adoption, err := certificate.ParseAdoption(frames[1].value)
	check.NoError(t, err)
	adoption.Proof = fsmtest.ForgeProof(adoption.Proof)

	for name, c := range map[string]struct {
		file []byte
		want error
	}{
		"valid signatures":     {encodeFrames(t, frames), nil},
		"a forged certificate": {withFrame(0, fsmtest.ForgeNote(frames[0].value)), ErrUntrusted},
		"a forged adoption":    {withFrame(1, adoption.AppendCanonical(nil)), ErrUntrusted},
	} {
		st := newStore()
		err := o.importInto(st, o.cfg, c.file)
		if wrote := len(storetest.Records(t, st, nil, nil)) > 0; !errors.Is(err, c.want) || wrote != (c.want == nil) {
			t.Errorf("Import with %s: got %v, wrote records: %t; want %v", name, err, wrote, c.want)
		}

		dir := NewDir(t.TempDir())
		_, err = dir.Add(bytes.NewReader(c.file))
		check.NoError(t, err)
		if err := dir.Verify(t.Context(), o.Size(), certificate.NewClient(o.cfg.Own)); !errors.Is(err, c.want) {
			t.Errorf("Dir.Verify with %s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestImport_RejectsForgedBatches(t *testing.T) {
	o := newOriginWithHistory(t)
	st := newStore()
	imp, err := Import(t.Context(), st, o.cfg, bytes.NewReader(o.snapshotFile()))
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
	read := func(want fsm.BatchRequest) *fsm.Batch {
		batch, err := fsm.ReadBatch(o.ledgerView(), want, 4000)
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
	check.NoError(t, imp.Finish(t.Context(), ignoreProgress))
	o.requireEqual(st)

	for _, want := range []fsm.BatchRequest{{}, {From: -1, Size: 9}, {From: 9, Size: 9}, {First: 9, Size: 9}, {Size: 1 << 62}} {
		if _, err := fsm.ReadBatch(o.ledgerView(), want, 1); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("asked for %+v: got %v, want ErrOutOfRange", want, err)
		}
	}
}

func TestImport_WorksWithoutOldHashes(t *testing.T) {
	o := newOriginWithHistory(t)
	for range 24 {
		o.now += fsmtest.DayMillis
		o.advanceSession("reused", 1)
	}
	o.certify()
	check.NoError(t, o.Prune(t.Context(), o.Size()))

	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.snapshotFile()))
	if first, err := (ledger.View{Reader: st}).FirstHash(); first != ledger.TileWidth {
		t.Errorf("hashes begin at %d (%v), want 256", first, err)
	}
	o.requireEqual(st)
}

func TestImport_TrustsOnlyOwnDocumentChain(t *testing.T) {
	o := newOrigin(t)
	o.adoptNextDocument()
	o.certify()
	file := o.snapshotFile()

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

func TestImport_ResumesAfterCrashAtEachCommit(t *testing.T) {
	o := newOriginWithHistory(t)
	o.advanceSession("reused", ledger.TileWidth) // rows take two commits
	o.advanceDay()
	file := o.snapshotFile()

	resumed := 0
	for commits := 0; ; commits++ {
		disk := &limitedStore{Memory: newStore(), commitsLeft: commits}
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
		check.NoError(t, Feed(t.Context(), imp, o.ledgerView(), ignoreProgress))
		o.requireEqual(disk.Memory)
		resumed++
	}

	if resumed < 5 {
		t.Errorf("resumed %d times, want before hashes, entries, both halves of the rows and the seal", resumed)
	}
}

// FuzzRecord replaces one record under a correct checksum.
func FuzzRecord(f *testing.F) {
	o := newOrigin(f)
	o.advanceSession("s", 2)
	o.certify()
	file := o.snapshotFile()
	honest := decodeFrames(f, file)
	for i, record := range honest[1:] {
		f.Add(uint8(i), record.key, append(record.value, 0))
	}

	f.Fuzz(func(t *testing.T, place uint8, key, value []byte) {
		frames := slices.Clone(honest)
		frames[1+int(place)%(len(frames)-1)] = frame{frameRecord, key, value}
		forged := encodeFrames(t, frames)

		imp, err := Import(t.Context(), newStore(), o.cfg, bytes.NewReader(forged))
		if err == nil {
			err = Feed(t.Context(), imp, o.ledgerView(), ignoreProgress)
		}
		if !bytes.Equal(forged, file) && !errors.Is(err, ErrInvalid) {
			t.Fatalf("record %q: got %v, want ErrInvalid", key, err)
		}
	})
}

// rawImport has the arguments of [fsm.BeginImport], which leaves signatures to its caller.
type rawImport struct {
	point   checkpoint.Checkpoint
	seal    int64
	records []frame
}

func (o *origin) newRawImport() *rawImport {
	frames := decodeFrames(o.t, o.snapshotFile())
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

// findRecord returns the first record whose key has a prefix.
func (r *rawImport) findRecord(prefix string) *frame {
	return &r.records[slices.IndexFunc(r.records, func(f frame) bool { return bytes.HasPrefix(f.key, []byte(prefix)) })]
}

// setHorizon changes the first field of the history, which is the last field of the head.
func (r *rawImport) setHorizon(t *testing.T, horizon int64) {
	record := r.findRecord("Shead")
	var head []any
	check.NoError(t, cbor.Unmarshal(record.value, &head))
	history, _ := head[len(head)-1].([]any)
	history[0] = horizon

	var err error
	record.value, err = cbor.Marshal(head)
	check.NoError(t, err)
}

// The state hash is compared last, so it cannot protect the importer's memory from these.
func TestImport_RejectsMalformedStateBeforeHashing(t *testing.T) {
	o := newOrigin(t)
	o.advanceSession("s", 0)
	o.advanceSession("other", 0)
	o.certify()
	check.NoError(t, o.newRawImport().begin(o, newStore()))

	for name, c := range map[string]struct {
		forge func(*rawImport)
		want  string
	}{
		"another region":               {func(r *rawImport) { r.point.OriginLine += "b" }, `of region "ab"`},
		"a negative seal":              {func(r *rawImport) { r.seal = -1 }, "checkpoint -1 (3 entries)"},
		"more seals than entries":      {func(r *rawImport) { r.seal = 3 }, "checkpoint 3 (3 entries)"},
		"a negative horizon":           {func(r *rawImport) { r.setHorizon(t, -1) }, "horizon is entry -1"},
		"a horizon at the end":         {func(r *rawImport) { r.setHorizon(t, 3) }, "horizon is entry 3"},
		"a session before the horizon": {func(r *rawImport) { r.setHorizon(t, 2) }, "after the horizon"},
		"a session after the end":      {func(r *rawImport) { r.findRecord("U").key[8] = 3 }, "after the horizon"},
		"a misfiled document":          {func(r *rawImport) { r.findRecord("B").key[1]++ }, "no entry references"},
		"state after sessions": {func(r *rawImport) {
			r.records = append(r.records, frame{key: []byte("Szz"), value: []byte{1}})
		}, "out of order"},
		"an activity map above 1 GiB": {func(r *rawImport) {
			r.point.Size = 1<<33 + 1
			r.findRecord("U").key = []byte("U") // if the limit fails, this stops the import before it hashes the map
		}, "horizon is entry 0"},
	} {
		forged := o.newRawImport()
		c.forge(forged)
		if err := forged.begin(o, newStore()); !errors.Is(err, fsm.ErrSnapshot) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("import with %s: got %v, want ErrSnapshot with %q", name, err, c.want)
		}
	}
}

func TestImport_RejectsKeptEntryWithWrongIndex(t *testing.T) {
	o := newOrigin(t)
	o.adoptNextDocument()
	o.certify()
	check.NoError(t, o.newRawImport().begin(o, newStore()))

	misfiled := o.newRawImport()
	key := misfiled.findRecord("Skept/").key
	key[len(key)-1]++

	shortened := o.newRawImport()
	shortened.point.Size-- // the adoption is the last entry

	for name, forged := range map[string]*rawImport{"under another index": misfiled, "after the end": shortened} {
		const want = "it has entry"
		err := forged.begin(o, newStore())
		if !errors.Is(err, fsm.ErrSnapshot) || !strings.Contains(err.Error(), want) {
			t.Errorf("import with a kept entry %s: got %v, want ErrSnapshot with %q", name, err, want)
		}
	}
}

func TestImport_CommitsSmallRecordsInBoundedBatches(t *testing.T) {
	o := newOrigin(t)
	o.certify()

	for records, wantCommits := range map[int]int{10: 1, 4100: 2} {
		junk := o.newRawImport()
		junk.records = nil
		for i := range records {
			junk.records = append(junk.records, frame{key: fmt.Appendf(nil, "S%04d", i), value: []byte{1}})
		}

		const room = 10
		disk := &limitedStore{Memory: newStore(), commitsLeft: room}
		err := junk.begin(o, disk)
		if commits := room - disk.commitsLeft; !errors.Is(err, fsm.ErrSnapshot) || commits != wantCommits {
			t.Errorf("%d junk records: got %v after %d commits, want ErrSnapshot after %d", records, err, commits, wantCommits)
		}
	}
}

func TestImport_RejectsAdoptionAfterCertificate(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	frames := decodeFrames(t, o.snapshotFile())
	o.adoptNextDocument()
	o.certify()
	adoption := decodeFrames(t, o.snapshotFile())[1]

	file := encodeFrames(t, slices.Insert(frames, 1, adoption))
	if err := o.importInto(newStore(), o.cfg, file); !errors.Is(err, ErrUntrusted) {
		t.Errorf("import of version 1 with the adoption of version 2: got %v, want ErrUntrusted", err)
	}
}

func TestImport_RejectsWrongHorizonInHeader(t *testing.T) {
	o := newOriginWithHistory(t)
	frames := decodeFrames(t, o.snapshotFile())
	header := frames[0].key
	clear(header[len(header)-8:])

	if err := o.importInto(newStore(), o.cfg, encodeFrames(t, frames)); !errors.Is(err, ErrInvalid) {
		t.Errorf("import of an aged snapshot that claims horizon 0: got %v, want ErrInvalid", err)
	}
}

func TestImport_ValidatesArguments(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	if err := o.importInto(newStore(), fsm.Config{Region: "a"}, o.snapshotFile()); err == nil {
		t.Error("import without a trusted document: got no error, want one")
	}
	if err := o.dir.Verify(t.Context(), 99, certificate.NewClient(o.cfg.Own)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("verify a missing snapshot: got %v, want ErrNotExist", err)
	}

	st := newStore()
	check.NoError(t, o.newRawImport().begin(o, st))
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

func TestImport_DamagedVerificationFailsReadAndWrite(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	st := newStore()
	check.NoError(t, o.importInto(st, o.cfg, o.snapshotFile()))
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
