package govern

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
)

// The journal is the file that holds the outbox. Each line is a checksum, a space, an [entry], a tab and a body. The
// entries add up to the [backlog]. Only the submitter reads bodies, which have the steps of items and the signed
// envelopes.
//
// A writer holds the append lock, and syncs after it has released it. No byte of the file ever changes, so readers need
// no lock. Only the holder of the drain lock replaces the file, to compact it.

const (
	fileJournal = "journal"
	// fileSummary has the backlog up to some line, so that a new process reads only the lines after it. It may be
	// missing or old.
	fileSummary  = "summary"
	summaryAfter = 64 << 10 // bytes that a new process may have to read before it writes a new summary
	lineBytesMax = fileBytesMax
	// tornEnd closes a line that a killed process or a full disk left unfinished. Nobody was told that such a line was
	// written.
	tornEnd = "\ttorn\n"
)

// journal is a process's access to the journal. It is safe for concurrent use, and holds no file open between calls.
type journal struct {
	home   string
	wake   chan struct{} // wakes the submitter of this process
	served atomic.Bool   // this process runs [Governor.Drain]

	writer  chan struct{} // full while a goroutine holds the append lock or waits for it
	written atomic.Uint64 // number of writes
	scanned atomic.Int64  // bytes of all lines that were read; tests count them

	mu      sync.Mutex
	backlog *backlog // nil before the first use

	syncMu     sync.Mutex
	synced     uint64 // writes up to this one are on disk, unless they failed
	failed     uint64 // writes up to this one may be lost, because of syncErr
	syncErr    error
	syncedHead string // identifies the file whose name is on disk
}

func newJournal(home string) *journal {
	return &journal{home: home, wake: make(chan struct{}, 1), writer: make(chan struct{}, 1)}
}

func (j *journal) path(file string) string { return filepath.Join(j.home, dirOutbox, file) }

// line is a line of the journal. If it is damaged, its entry is empty and its body is the whole text.
type line struct {
	entry
	body    []byte // valid until the next line is read
	at, end int64
	damaged bool
}

const checksumForm, checksumBytes = "%08x ", 9

// appendLine appends a line to a text. JSON has neither tabs nor line breaks.
func appendLine(text []byte, head any, body []byte) []byte {
	rest := append(append(encode(head), '\t'), body...)
	return append(append(fmt.Appendf(text, checksumForm, crc32.ChecksumIEEE(rest)), rest...), '\n')
}

// parseLine decodes the first part of a line into head, and returns the body. It returns false if the line is damaged.
func parseLine(text []byte, head any) (body []byte, ok bool) {
	if len(text) <= checksumBytes {
		return nil, false
	}
	rest := text[checksumBytes : len(text)-1]
	first, body, _ := bytes.Cut(rest, []byte{'\t'})
	return body, string(text[:checksumBytes]) == fmt.Sprintf(checksumForm, crc32.ChecksumIEEE(rest)) && json.Unmarshal(first, head) == nil
}

// lines returns the complete lines between two offsets. A torn line has an empty entry.
func (j *journal) lines(f *os.File, from, to int64) iter.Seq2[*line, error] {
	return func(yield func(*line, error) bool) {
		in := bufio.NewReaderSize(io.NewSectionReader(f, from, to-from), int(max(min(to-from, 16<<10), 0)))
		var text []byte
		for at, end := from, from; ; {
			part, err := in.ReadSlice('\n')
			end += int64(len(part))
			if len(text) <= lineBytesMax {
				text = append(text, part...)
			}

			switch {
			case errors.Is(err, bufio.ErrBufferFull):
				continue
			case errors.Is(err, io.EOF):
				return
			case err != nil:
				yield(nil, fmt.Errorf("read the outbox: %w", err))
				return
			}

			j.scanned.Add(end - at)
			l := &line{at: at, end: end}
			var ok bool
			l.body, ok = parseLine(text, &l.entry)
			if !ok {
				l.entry, l.body, l.damaged = entry{}, text, !bytes.HasSuffix(text, []byte(tornEnd))
			}
			if !yield(l, nil) {
				return
			}

			at = end
			text = text[:0]
		}
	}
}

// open opens the journal, and returns its size.
func (j *journal) open() (*os.File, int64, error) {
	path := j.path(fileJournal)
	f, err := openOwn(path, os.O_APPEND|syscall.O_NONBLOCK)
	if err != nil {
		return nil, 0, fmt.Errorf("open the outbox: %w", err)
	}

	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%w: %s is not a regular file", errUnusable, path)
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// checksumAt returns the checksum of the line at an offset, or "" if the file ends before it.
func checksumAt(f *os.File, at int64) string {
	b := make([]byte, checksumBytes)
	n, _ := f.ReadAt(b, at) // a short result matches no checksum
	return fmt.Sprintf("%x", b[:n])
}

// markOf identifies the lines up to the one at an offset. Compaction changes the first line, and a crash may lose the
// last ones.
func markOf(f *os.File, last int64) string { return checksumAt(f, 0) + checksumAt(f, last) }

// origin identifies the file that a backlog describes. It changes when the journal is compacted, deleted or replaced.
func (b *backlog) origin() string { return b.Mark[:min(len(b.Mark), 2*checksumBytes)] }

// read calls look with the backlog, which look must not keep. It returns the file that the backlog describes.
// The caller must close it. torn is true if the file ends in an unfinished line.
func (j *journal) read(look func(*backlog)) (f *os.File, torn bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	f, size, err := j.open()
	if err != nil {
		return nil, false, err
	}

	describes := func(b *backlog) bool { return b != nil && b.End <= size && b.Mark == markOf(f, b.Last) }
	fresh := !describes(j.backlog)
	if fresh {
		j.backlog = j.summary()
		if !describes(j.backlog) {
			j.backlog = newBacklog()
		}
	}

	b := j.backlog
	from := j.backlog.End
	if from < size {
		for l, err := range j.lines(f, from, size) {
			if err != nil {
				j.backlog = nil
				return nil, false, errors.Join(err, f.Close())
			}
			b.apply(l)
		}
		b.Mark = markOf(f, b.Last)
	}

	if fresh && b.End-from > summaryAfter {
		_ = durable.Swap(j.path(fileSummary), appendLine(nil, b, nil), fileMode, false) // it only saves time
	}

	look(b)
	return f, b.End < size, nil
}

// look is [journal.read] for a caller that needs only the backlog.
func (j *journal) look(look func(*backlog)) error {
	f, _, err := j.read(look)
	if err != nil {
		return err
	}
	return f.Close()
}

// summary returns the stored backlog, or nil.
func (j *journal) summary() *backlog {
	text, _ := readBounded(j.path(fileSummary)) // no text is a damaged line
	b := newBacklog()
	if _, ok := parseLine(text, b); !ok || b.Queues == nil || b.Turns == nil || b.Pauses == nil || b.End < 0 {
		return nil
	}
	return b
}

// lock takes the append lock. Goroutines wait for each other in order, and only one of them polls for other processes.
func (j *journal) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case j.writer <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: write to the outbox: %w", errBusy, ctx.Err())
	}

	l, err := acquire(ctx, filepath.Join(j.home, lockAppend), lockPoll)
	if err != nil {
		<-j.writer
		return nil, err
	}

	return func() {
		_ = l.Close() // nothing was written to it
		<-j.writer
	}, nil
}

// write appends the lines that compose returns. No other line can come between
// the backlog that compose sees and its own lines. After an error, the last of them is not in the journal.
func (j *journal) write(ctx context.Context, compose func(*backlog) ([]byte, error)) error {
	unlock, err := j.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	_, err = j.writeLocked(compose)
	return err
}

// writeLocked is [journal.write] for a caller that holds the append lock. It returns the number for [journal.sync].
func (j *journal) writeLocked(compose func(*backlog) ([]byte, error)) (number uint64, err error) {
	var text []byte
	var refused error
	f, torn, err := j.read(func(b *backlog) { text, refused = compose(b) })
	if err != nil {
		return 0, err
	}
	defer f.Close()

	if refused != nil || len(text) == 0 {
		return 0, refused
	}
	if torn {
		text = append([]byte(tornEnd), text...)
	}
	if _, err := f.Write(text); err != nil {
		return 0, fmt.Errorf("write to the outbox: %w", err)
	}
	return j.written.Add(1), nil
}

// sync returns when a write and all lines before it are on disk. The writes that arrive during one sync share the next
// one.
func (j *journal) sync(number uint64) error {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()

	if number > j.synced {
		j.synced = j.written.Load()
		if err := j.syncFile(); err != nil {
			j.failed, j.syncErr = j.synced, fmt.Errorf("sync the outbox: %w", err)
		}
	}

	if number > 0 && number <= j.failed { // a second sync could succeed although the lines are lost
		return j.syncErr
	}
	return nil
}

// syncFile syncs the present file. If compaction has replaced the one that was written to, it has copied the lines.
func (j *journal) syncFile() error {
	f, err := os.OpenFile(j.path(fileJournal), os.O_RDWR|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0) // if it is missing, the lines are lost
	if err != nil {
		return err
	}
	defer f.Close()

	if err := f.Sync(); err != nil {
		return err
	}
	if head := checksumAt(f, 0); head != j.syncedHead { // the process that made the file may have been killed before it synced the name
		if err := durable.SyncDirs(j.path("")); err != nil {
			return err
		}
		j.syncedHead = head
	}

	return nil
}
