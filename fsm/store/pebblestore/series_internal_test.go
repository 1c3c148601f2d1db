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
	entry := func(offset uint64, length uint32) []byte {
		return appendRecord(nil, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, offset), length), int64(offset/7*indexRecordBytes))
	}
	values := appendRecord(appendRecord(nil, []byte("one"), 0), []byte("two"), 0)
	f.Add(append(entry(0, 7), entry(7, 7)...), values, uint64(2))
	f.Add(append(entry(0, 7), entry(7, 8)...), values, uint64(2))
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
	h := &healthMonitor{log: slog.New(slog.DiscardHandler), onFatal: func(error) {}, failed: make(chan struct{})}
	s := newSeriesSet(vfs.NewMem(), "", h, []store.Series{{Prefix: 'a'}}, 1<<10).series[0]
	s.bufferRecord([]byte("one"))
	s.bufferRecord([]byte("two"))
	copy(s.pendingIndex[indexRecordBytes:], s.pendingIndex[:indexRecordBytes]) // a misdirected write
	if err := s.writeBuffered(); err != nil {
		t.Fatal(err)
	}

	if value, err := s.readValue(s.directReaders(), nil, 1); !errors.Is(err, ErrDamaged) {
		t.Errorf("read %q, %v, want %v", value, err, ErrDamaged)
	}
}
