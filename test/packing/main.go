// Command packing measures what packing saves and costs for the ledger in the store of a stopped node. It executes the
// ledger again in pairs of runs, with and without packing, and does not change the store.
//
//	go run ./test/packing STATE_FOLDER REGION
package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
)

const (
	pairs       = 5
	randomReads = 2000
	tileEntries = 256
)

func main() {
	err := errors.New("usage: packing STATE_FOLDER REGION")
	if len(os.Args) == 3 {
		err = compare(context.Background(), os.Stdout, os.Args[1], os.Args[2])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "packing:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}

// run has the figures of one execution, for each entry.
type run struct {
	execute, read time.Duration // processor time
	bytes         int64
}

// source is the ledger that is measured.
type source struct {
	store   store.Store
	region  string
	entries int64
}

func open(dir string, o pebblestore.Options) (*pebblestore.Store, error) {
	o.Series = fsm.Series()
	o.Logger = slog.New(slog.DiscardHandler)
	return pebblestore.Open(dir, o)
}

func compare(ctx context.Context, out io.Writer, dir, region string) (err error) {
	st, err := open(dir, pebblestore.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	from := &source{store: st, region: region}
	zipped, err := from.zip()
	if err != nil {
		return err
	}
	own, err := size(dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%d entries; each has %d bytes in this store, and %d in tiles with gzip\n",
		from.entries, own/from.entries, zipped)

	var ratios []float64
	for pair := range pairs {
		runs := map[bool]run{}
		for _, packed := range []bool{pair%2 == 0, pair%2 != 0} {
			if runs[packed], err = from.execute(ctx, packed); err != nil {
				return err
			}
		}

		plain := runs[false]
		packed := runs[true]
		ratios = append(ratios, plain.execute.Seconds()/packed.execute.Seconds())
		fmt.Fprintf(out, "plain and packed: %d and %d bytes, %v and %v to execute, %v and %v for a random read\n",
			plain.bytes, packed.bytes, plain.execute, packed.execute, plain.read, packed.read)
	}

	slices.Sort(ratios)
	fmt.Fprintf(out, "throughput with packing: %.2f of that without (%.2f to %.2f)\n",
		ratios[pairs/2], ratios[0], ratios[pairs-1])
	return nil
}

// zip counts the entries, and returns the bytes of one in the full tiles of an archive.
func (s *source) zip() (int64, error) {
	var tile bytes.Buffer
	var zipped int64
	w := gzip.NewWriter(&tile)
	prefix := fsm.Series()[0].Prefix
	err := s.store.Scan([]byte{prefix}, []byte{prefix + 1}, func(_, entry []byte) error {
		s.entries++
		if _, err := w.Write(entry); err != nil || s.entries%tileEntries != 0 {
			return err
		}

		err := w.Close()
		zipped += int64(tile.Len())
		tile.Reset()
		w.Reset(&tile)
		return err
	})

	if err != nil || s.entries < tileEntries {
		return 0, errors.Join(fmt.Errorf("read %d entries, want at least %d", s.entries, tileEntries), err)
	}
	return zipped / (s.entries - s.entries%tileEntries), nil
}

// execute executes the ledger in a new store.
func (s *source) execute(ctx context.Context, packed bool) (r run, err error) {
	dir, err := os.MkdirTemp("", "packing-")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	st, err := open(dir, pebblestore.Options{NoPacking: !packed})
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	runtime.GC()
	began := processorTime()
	_, err = fsm.Rederive(ctx, s.store, st, fsm.Config{Region: s.region}, func(string, int64, int64) {})
	if err := errors.Join(err, st.Tidy(ctx)); err != nil {
		return r, err
	}
	r.execute = (processorTime() - began) / time.Duration(s.entries)

	const stride = 1_000_003 // a prime, so that reads jump between frames
	began = processorTime()
	for i := range int64(randomReads) {
		key := fsm.Series()[0].AppendKey(nil, uint64(i*stride%s.entries)) // #nosec G115 -- an index
		if _, err := st.Get(key); err != nil {
			return r, err
		}
	}
	r.read = (processorTime() - began) / randomReads

	all, err := size(dir)
	r.bytes = all / s.entries
	return r, err
}

func size(dir string) (sum int64, err error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		if info, err := file.Info(); err == nil { // Pebble may just have deleted it
			sum += info.Size()
		}
	}
	return sum, err
}

func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for wrong arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
