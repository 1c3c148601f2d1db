package follow

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func sampleCheckpoint() *wireCheckpoint {
	h := bytes.Repeat([]byte{7}, 32)
	return &wireCheckpoint{
		Number:         1,
		OriginLine:     "f/a",
		Size:           5,
		Root:           h,
		State:          h,
		TimeMillis:     9,
		Document:       1,
		DocumentDigest: h,
	}
}

// validFrames returns a valid frame of each kind.
func validFrames() []frame {
	return []frame{
		{
			Kind:            frameEntries,
			Size:            9,
			CheckpointCount: 2,
			TimeMillis:      logStart,
			AgeMillis:       5,
			First:           7,
			Entries:         [][]byte{{1}, {2, 3}},
		},
		{Kind: frameCheckpoint, Size: 9, CheckpointCount: 2, TimeMillis: logStart, Checkpoint: sampleCheckpoint()},
		{Kind: frameHeartbeat},
		{Kind: frameHeartbeat, Root: bytes.Repeat([]byte{9}, 32)},
		{Kind: frameRefusal, Size: 9, Code: refusedBeyond, Detail: "behind"},
		{Kind: frameDocument, Size: 9, Document: []byte("ab"), DocumentFrom: 3, DocumentSize: 5},
		{Kind: frameRefusal, Size: 900, Code: refusedPruned, First: 256, Root: make([]byte, 32)},
		{Kind: frameSnapshot, Part: &filePart{At: filePosition{Size: 9, Offset: 3}, Total: 5, Data: []byte("ab")}},
		*batchFrame(&fsm.Batch{From: 256, Edge: []merkle.Hash{{1}}, Hashes: []merkle.Hash{{2}}, Proof: []merkle.Hash{{3}}}),
	}
}

func TestFrame_RoundTrips(t *testing.T) {
	for _, f := range append(validFrames(), frame{Kind: frameEntries, Size: 1, Entries: [][]byte{bytes.Repeat([]byte{1}, merkle.EntryBytesMax)}}) {
		sent := mustEncode(t, &f)
		got, err := readFrame(bytes.NewReader(sent))
		if err != nil || !reflect.DeepEqual(*got, f) {
			t.Errorf("sent %+v, got %+v, %v", f, got, err)
		}
		if len(sent) > f.EncodedBytesMost() {
			t.Errorf("a frame of kind %d took %d bytes, and %d were expected at most",
				f.Kind, len(sent), f.EncodedBytesMost())
		}
	}

	s := sampleCheckpoint().decode()
	if got := newWireCheckpoint(s); !reflect.DeepEqual(got, sampleCheckpoint()) {
		t.Errorf("a seal became %+v", got)
	}
}

func TestFrame_EnforcesLimits(t *testing.T) {
	longest := bytes.Repeat([]byte{'x'}, merkle.EntryBytesMax)
	for _, c := range []struct {
		name string
		f    frame
		ok   bool
	}{
		{"longest entry", frame{Kind: frameEntries, Size: 1, Entries: [][]byte{longest}}, true},
		{"entry too long", frame{Kind: frameEntries, Size: 1, Entries: [][]byte{append(longest, 'x')}}, false},
		{"most entries", frame{Kind: frameEntries, Size: FrameEntriesMax, Entries: dummyEntries(FrameEntriesMax)}, true},
		{
			"too many entries",
			frame{Kind: frameEntries, Size: FrameEntriesMax + 1, Entries: dummyEntries(FrameEntriesMax + 1)},
			false,
		},
		{
			"last possible entry",
			frame{Kind: frameEntries, Size: merkle.SizeMax, First: merkle.SizeMax - 1, Entries: dummyEntries(1)},
			true,
		},
		{
			"beyond it",
			frame{Kind: frameEntries, Size: merkle.SizeMax + 1, First: merkle.SizeMax, Entries: dummyEntries(1)},
			false,
		},
		{"negative first", frame{Kind: frameEntries, Size: 1, First: -1, Entries: dummyEntries(1)}, false},
		{"negative size", frame{Kind: frameHeartbeat, Size: -1}, false},
		{"more seals than entries", frame{Kind: frameHeartbeat, Size: 3, CheckpointCount: 4}, false},
		{"oldest", frame{Kind: frameHeartbeat, AgeMillis: ageMillisMax}, true},
		{"too old", frame{Kind: frameHeartbeat, AgeMillis: ageMillisMax + 1}, false},
		{"negative age", frame{Kind: frameHeartbeat, AgeMillis: -1}, false},
		{"latest time", frame{Kind: frameHeartbeat, TimeMillis: logTimeMillisMax}, true},
		{"too late", frame{Kind: frameHeartbeat, TimeMillis: logTimeMillisMax + 1}, false},
		{"negative time", frame{Kind: frameHeartbeat, TimeMillis: -1}, false},
		{
			"longest refusal",
			frame{
				Kind:   frameRefusal,
				Code:   strings.Repeat("c", refusalCodeMax),
				Detail: strings.Repeat("d", refusalDetailMax),
			},
			true,
		},
		{"code too long", frame{Kind: frameRefusal, Code: strings.Repeat("c", refusalCodeMax+1)}, false},
		{
			"detail too long",
			frame{Kind: frameRefusal, Code: "c", Detail: strings.Repeat("d", refusalDetailMax+1)},
			false,
		},
		{"refusal without a code", frame{Kind: frameRefusal}, false},
		{"short root", frame{Kind: frameHeartbeat, Root: make([]byte, 31)}, false},
		{"long root", frame{Kind: frameHeartbeat, Root: make([]byte, 33)}, false},
		{"root of a refusal", frame{Kind: frameRefusal, Code: "c", Root: make([]byte, 32)}, false},
		{"no kind", frame{}, false},
		{
			"the longest document",
			frame{Kind: frameDocument, Document: longest, DocumentSize: federation.DocumentBytesMax},
			true,
		},
		{
			"longer than any",
			frame{Kind: frameDocument, Document: longest, DocumentSize: federation.DocumentBytesMax + 1},
			false,
		},
		{
			"a part beyond the end",
			frame{Kind: frameDocument, Document: []byte("ab"), DocumentFrom: 4, DocumentSize: 5},
			false,
		},
		{
			"a part with a negative start",
			frame{Kind: frameDocument, Document: []byte("ab"), DocumentFrom: -1, DocumentSize: 5},
			false,
		},
		{"no part", frame{Kind: frameDocument, DocumentSize: 5}, false},
		{"a document in a heartbeat", frame{Kind: frameHeartbeat, Document: []byte("ab"), DocumentSize: 5}, false},
		{"the size of a document in a heartbeat", frame{Kind: frameHeartbeat, DocumentSize: 5}, false},
		{"first of no entries", frame{Kind: frameHeartbeat, First: 1}, false},
		{
			"seal of more entries than the ledger has",
			frame{Kind: frameCheckpoint, Size: 4, CheckpointCount: 2, Checkpoint: sampleCheckpoint()},
			false,
		},
		{"seal beyond the last", frame{Kind: frameCheckpoint, Size: 9, CheckpointCount: 1, Checkpoint: sampleCheckpoint()}, false},
	} {
		if _, err := readFrame(bytes.NewReader(mustEncode(t, &c.f))); (err == nil) != c.ok || err != nil && !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", c.name, err)
		}
	}

	if _, err := readFrame(bytes.NewReader([]byte{0, 0x10, 0, 1})); !errors.Is(err, p2p.ErrFrameTooLong) {
		t.Errorf("a frame of one byte too many: %v", err)
	}
}

func dummyEntries(n int) [][]byte {
	entries := make([][]byte, n)
	for i := range entries {
		entries[i] = []byte{'x'}
	}
	return entries
}

func TestWireCheckpoint_EnforcesLimits(t *testing.T) {
	for name, change := range map[string]func(*wireCheckpoint){
		"number":      func(w *wireCheckpoint) { w.Number = -1 },
		"size":        func(w *wireCheckpoint) { w.Size = 0 },
		"large size":  func(w *wireCheckpoint) { w.Size = merkle.SizeMax + 1 },
		"time":        func(w *wireCheckpoint) { w.TimeMillis = -1 },
		"document":    func(w *wireCheckpoint) { w.Document = -1 },
		"root":        func(w *wireCheckpoint) { w.Root = nil },
		"state":       func(w *wireCheckpoint) { w.State = make([]byte, 33) },
		"digest":      func(w *wireCheckpoint) { w.DocumentDigest = make([]byte, 31) },
		"origin":      func(w *wireCheckpoint) { w.OriginLine = "" },
		"long origin": func(w *wireCheckpoint) { w.OriginLine = strings.Repeat("a", originBytesMax+1) },
	} {
		w := sampleCheckpoint()
		change(w)
		if err := w.check(); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := sampleCheckpoint().check(); err != nil {
		t.Error(err)
	}
}

// FuzzReadFrame checks that reading any input does not panic, and that accepted frames are within the limits and can be
// encoded again.
func FuzzReadFrame(f *testing.F) {
	for _, good := range validFrames() {
		b := mustEncode(f, &good)
		f.Add(b)
		f.Add(b[:len(b)-1])
		f.Add(append(bytes.Clone(b), b...))
	}

	f.Add(mustEncode(f, compressedFrame(f, dummyEntries(8))))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Add(withLengthPrefix(1, 0xbf, 0xff))
	f.Add(append(withLengthPrefix(1), '0')) // only a version
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		var cache FrameCache
		for {
			cached, cacheErr := cache.read(bytes.NewReader(b[len(b)-r.Len():]))
			got, err := readFrame(r)
			if (cacheErr == nil) != (err == nil) || err == nil && !reflect.DeepEqual(cached.frame, got) {
				t.Fatalf("the cache gave %+v and %v, want %+v and %v", cached, cacheErr, got, err)
			}
			if err != nil {
				if errors.Is(err, io.EOF) && !errors.Is(err, p2p.ErrFrameMalformed) && r.Len() > 0 {
					t.Fatalf("%d bytes were left at the end", r.Len())
				}
				return
			}

			if got.Kind == frameEntries && (len(got.Entries) == 0 || len(got.Entries) > FrameEntriesMax || got.First+int64(len(got.Entries)) > got.Size) {
				t.Fatalf("taken: %d entries from %d of %d", len(got.Entries), got.First, got.Size)
			}
			if got.Kind == frameBatch {
				_ = got.toBatch()
			}
			if got.Kind == frameCheckpoint {
				_ = got.Checkpoint.decode().Body()
			}

			again, err := readFrame(bytes.NewReader(mustEncode(t, got)))
			if err != nil || !reflect.DeepEqual(again, got) {
				t.Fatalf("%+v was sent on as %+v: %v", got, again, err)
			}
		}
	})
}

// FuzzReadRequest checks that any input gives a request within the limits, a refusal or an error.
func FuzzReadRequest(f *testing.F) {
	var good bytes.Buffer
	if err := writeRequest(&good, &requestBody{Region: "a", From: 5, CheckpointsFrom: 6, EntriesMax: 7}); err != nil {
		f.Fatal(err)
	}

	f.Add(good.Bytes())
	f.Add(mustEncode(f, &request{1, []byte{0xa5, 1, 0x61, 'a', 2, 5, 3, 0, 4, 0, 5, 6}}))
	f.Add(mustEncode(f, &request{
		1, append([]byte{0xa5, 1, 0x61, 'a', 2, 5, 3, 0, 4, 0, 6, 0x58, 32}, make([]byte, 32)...),
	}))
	f.Add(mustEncode(f, &request{2, []byte{0xa0}}))
	f.Add(mustEncode(f, &request{1, []byte{0xa1, 1, 1}}))
	f.Add(withLengthPrefix(1, 0xff))
	f.Fuzz(func(t *testing.T, b []byte) {
		body, err := readRequest(bytes.NewReader(b))
		if err != nil {
			return
		}

		var again bytes.Buffer
		if err := errors.Join(body.check(), writeRequest(&again, body)); err != nil {
			t.Fatalf("check and encode the accepted request %+v: %v", body, err)
		}
		if second, err := readRequest(&again); err != nil || !reflect.DeepEqual(second, body) {
			t.Fatalf("%+v was asked on as %+v: %v", body, second, err)
		}
	})
}

func TestFilePart_RejectsPositionOutOfRange(t *testing.T) {
	for _, at := range []filePosition{{Size: -1}, {Offset: -1}, {Size: merkle.SizeMax + 1}} {
		check.ErrorIs(t, (&filePart{At: at, Total: 1}).check(), ErrMalformed)
	}
}
