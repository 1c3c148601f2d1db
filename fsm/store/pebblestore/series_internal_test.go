package pebblestore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
)

// FuzzSeries reads a series with hostile files, because another voter may have sent them.
func FuzzSeries(f *testing.F) {
	empty := newSeriesSet(vfs.NewMem(), "", nil, []store.Series{{Prefix: 'a'}}, 10).series[0]
	appendEntry := func(index []byte, offset uint64, length uint32) []byte {
		return empty.index.appendRecord(index, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, offset), length))
	}
	entry := func(offset uint64, length uint32) []byte { return appendEntry(nil, offset, length) }

	values := empty.values.appendRecord(empty.values.appendRecord(nil, []byte("one")), []byte("two"))
	f.Add(appendEntry(entry(0, 7), 7, 7), values, uint64(2))
	f.Add(appendEntry(entry(0, 7), 7, 8), values, uint64(2))
	f.Add(entry(0, 3), values, uint64(1))
	f.Add(entry(1<<63, 7), values, uint64(1))
	f.Add(entry(1<<62-1, store.ValueBytesMax), values, uint64(1))
	f.Add(entry(0, 1<<31), values, uint64(1))
	f.Add([]byte{}, []byte{}, uint64(1<<60))
	f.Fuzz(func(t *testing.T, index, values []byte, count uint64) {
		fs := vfs.NewMem()
		h := &healthMonitor{log: slog.New(slog.DiscardHandler), onFatal: func(error) {}, failed: make(chan struct{})}
		written := newSeriesSet(fs, "", h, []store.Series{{Prefix: 'a'}}, 10).series[0]
		if err := errors.Join(written.index.append(bytes.Clone(index)), written.values.append(bytes.Clone(values)), written.index.close(), written.values.close()); err != nil {
			t.Fatal(err)
		}

		read := newSeriesSet(fs, "", h, []store.Series{{Prefix: 'a'}}, 10)
		list, err := read.decodeExtents(extents{{Span: store.Span{First: count / 2, End: count}, length: int64(len(values))}}.encode())
		if err == nil {
			_, err = read.loadSegments(list)
		}
		for n := count / 2; n < count && err == nil; n++ {
			_, err = read.series[0].readValue(seriesReaders{&readAhead{file: &read.series[0].values}, &readAhead{file: read.series[0].index}}, nil, int64(n))
		}

		if err != nil && !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		if err := read.close(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestSeries_DetectsMisplacedRecord(t *testing.T) {
	for name, misplace := range map[string]func(s, other *series){
		"from another offset": func(s, _ *series) { copy(s.pendingIndex[indexRecordBytes:], s.pendingIndex) },
		"from another file":   func(s, other *series) { copy(s.pendingValues, other.pendingValues) },
	} {
		h := &healthMonitor{log: slog.New(slog.DiscardHandler), onFatal: func(error) {}, failed: make(chan struct{})}
		set := newSeriesSet(vfs.NewMem(), "", h, []store.Series{{Prefix: 'a'}, {Prefix: 'b'}}, 1<<10)
		for i, value := range []string{"one", "two", "six", "ten"} {
			set.series[i/2].bufferRecord([]byte(value))
		}

		s := set.series[0]
		misplace(s, set.series[1])
		if err := s.writeBuffered(); err != nil {
			t.Fatal(err)
		}
		if value, err := s.readValue(s.directReaders(), nil, 1); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: read %q, %v, want %v", name, value, err, ErrDamaged)
		}
	}
}
