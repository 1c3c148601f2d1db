package govern

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
)

// logReadMax limits how much of one file is read. Only a file that another program wrote to is longer.
const logReadMax = 2 * logBytesMax

// Records returns the records of the log, newest first. It reads no more files than the caller needs. It skips damaged
// lines, such as the last one before a crash.
func (g *Governor) Records() iter.Seq2[*LogLine, error] {
	return func(yield func(*LogLine, error) bool) {
		files, err := g.openLog()
		defer closeAll(files)

		if err != nil {
			yield(nil, err)
			return
		}

		later := map[string][][]byte{} // later lines of a record, by its id
		for _, f := range files {
			size, serr := f.Seek(0, io.SeekEnd)
			text, err := io.ReadAll(io.NewSectionReader(f, max(size-logReadMax, 0), logReadMax))
			if err := errors.Join(serr, err); err != nil {
				yield(nil, fmt.Errorf("read the log: %w", err))
				return
			}

			for len(text) > 0 {
				at := bytes.LastIndexByte(text[:len(text)-1], '\n') + 1
				line := text[at:]
				text = text[:at]
				id, first := headOf(line)
				if !first {
					later[id] = append(later[id], line)
					continue
				}

				r := merged(line, later[id])
				delete(later, id)
				if r != nil && !yield(r, nil) {
					return
				}
			}
		}
	}
}

// openLog opens the files of the log, newest first. The caller must close them, even after an error.
func (g *Governor) openLog() (files []*os.File, err error) {
	for age := range logFilesMax + 1 {
		f, err := os.Open(g.logFile(age))
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return files, fmt.Errorf("read the log: %w", err)
		case len(files) > 0 && nameOf(files[len(files)-1]) == nameOf(f): // it was renamed meanwhile
			_ = f.Close()
		default:
			files = append(files, f)
		}
	}
	return files, nil
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // they were only read
	}
}

// headOf returns the id in a line. first is true for the first line of a record, which is the only one with a time.
func headOf(line []byte) (id string, first bool) {
	rest, ours := bytes.CutPrefix(line, []byte(`{"id":"`))
	name, rest, closed := bytes.Cut(rest, []byte(`"`))
	if !ours || !closed {
		return "", false
	}
	return string(name), bytes.HasPrefix(rest, []byte(`,"at":"`))
}

// merged returns a record from its first line and the later ones, newest first. It returns nil if the first line is
// damaged.
func merged(first []byte, later [][]byte) *LogLine {
	r := &LogLine{first: first}
	if json.Unmarshal(first, r) != nil {
		return nil
	}

	for _, line := range slices.Backward(later) {
		var l LogLine
		if json.Unmarshal(line, &l) == nil { // a damaged line adds nothing
			r.add(&l)
		}
	}

	return r
}

// add adds what a later line says. It cannot change what the first line says, because only that is in the proof.
func (r *LogLine) add(l *LogLine) {
	r.Approval, r.Result, r.Millis, r.Error = cmp.Or(l.Approval, r.Approval), cmp.Or(l.Result, r.Result), cmp.Or(l.Millis, r.Millis), cmp.Or(l.Error, r.Error)
	r.Approver, r.ApprovedBy = cmp.Or(l.Approver, r.Approver), cmp.Or(l.ApprovedBy, r.ApprovedBy)
	r.Noise, r.Answer, r.Failure = cmp.Or(l.Noise, r.Noise), cmp.Or(l.Answer, r.Answer), cmp.Or(l.Failure, r.Failure)
	if l.Decision == effect.Deny && r.Decision == effect.Ask { // a person refused the call
		r.Decision = effect.Deny
	}
	if l.Ran != nil {
		r.Ran = l.Ran
	}
	r.Proofs = append(r.Proofs, l.Proofs...)
}

// ReadLog calls each for at most limit lines after a place, in order. It returns the place where the next call can
// continue. The first place is "".
//
// The first line of a record has a time. Later lines have only what changed.
func (g *Governor) ReadLog(place string, limit int, each func(*LogLine) error) (next string, err error) {
	files, err := g.openLog()
	defer closeAll(files)

	if err != nil {
		return place, err
	}

	var from int64
	name, offset, _ := strings.Cut(place, " ")
	if i := slices.IndexFunc(files, func(f *os.File) bool { return nameOf(f) == name }); i >= 0 && place != "" { // otherwise read all files
		files = files[:i+1]
		from, _ = strconv.ParseInt(offset, 10, 64)
		before := []byte{0}
		if _, err := files[i].ReadAt(before, from-1); err != nil || before[0] != '\n' {
			from = 0 // no line begins there, so somebody has changed the file
		}
	}

	for _, f := range slices.Backward(files) {
		in := bufio.NewReaderSize(io.NewSectionReader(f, from, logReadMax), logLineMax)
		for ; limit > 0; limit-- {
			line, err := in.ReadBytes('\n')
			if errors.Is(err, io.EOF) {
				break // the last line may be incomplete
			}
			if err != nil {
				return place, fmt.Errorf("read the log: %w", err)
			}

			from += int64(len(line))
			r := LogLine{first: line}
			if json.Unmarshal(line, &r) != nil || r.ID == "" {
				continue // damaged by a crash
			}
			if err := each(&r); err != nil {
				return place, err
			}
		}

		place = fmt.Sprintf("%s %d", nameOf(f), from)
		if limit == 0 {
			break
		}
		from = 0
	}

	return place, nil
}

// nameOf returns the id of a file's first record. It stays the same when the file is renamed.
func nameOf(f *os.File) string {
	first := make([]byte, 64)
	n, _ := f.ReadAt(first, 0) // an empty file has no id
	id, _ := headOf(first[:n])
	return id
}
