package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/test/kit/check"
)

const (
	pointerFile = "/snapshots/pointer"    // in a data directory
	logMetaFile = "/raft/wal/wal-meta.db" // lists the segments of the Raft log
)

// firstEntry matches the first index of the first segment, in a traced write to [logMetaFile].
var firstEntry = regexp.MustCompile(`\\"MinIndex\\":(\d+)`)

// snapshotIndexes has the last Raft index of the latest durable snapshot, by data directory.
//
// The order of the calls alone does not show whether a truncation is safe. A voter may change its log for one snapshot
// while it writes the pointer of the next.
type snapshotIndexes map[string]uint64

// scanSnapshots returns the snapshots that exist before the trace begins.
func scanSnapshots(t *testing.T, d disk) snapshotIndexes {
	indexes := snapshotIndexes{}
	for path := range d {
		if dataDir, ok := strings.CutSuffix(path, pointerFile); ok {
			pointer, err := os.ReadFile(path)
			check.NoError(t, err)
			indexes[dataDir] = pointerIndex(t, pointer)
		}
	}
	return indexes
}

// update records a pointer that a call has made durable. The call must have been applied to the disk.
func (s snapshotIndexes) update(t *testing.T, d disk, call systemCall) {
	dir := call.paths()[0]
	dataDir := filepath.Dir(dir)
	path := dataDir + pointerFile
	if call.name != "fsync" || dir != filepath.Dir(path) {
		return
	}

	pointer := d[path].inode
	if pointer == nil || len(pointer.writes) == 0 || d.unsynced(path, dataDir) != nil {
		return
	}
	s[dataDir] = pointerIndex(t, pointer.writes[len(pointer.writes)-1].data(t))
}

// uncovered lists the Raft entries that are in neither the log nor a durable snapshot after a call. It also reports
// whether the call leaves a log that does not begin with entry 1.
func (s snapshotIndexes) uncovered(t *testing.T, call systemCall) (losses []string, truncates bool) {
	dataDir, isMeta := strings.CutSuffix(call.paths()[0], logMetaFile)
	match := firstEntry.FindStringSubmatch(call.args)
	if !isMeta || match == nil {
		return nil, false
	}

	first, err := strconv.ParseUint(match[1], 10, 64)
	check.NoError(t, err)

	if needed := s[dataDir] + 1; needed < first {
		losses = append(losses, fmt.Sprintf("Raft entries %d to %d of %s", needed, first-1, dataDir))
	}
	return losses, first > 1
}

// pointerIndex returns the last Raft index of a snapshot pointer: a version byte, then a CBOR array that begins with
// it.
func pointerIndex(t *testing.T, pointer []byte) (index uint64) {
	var fields []cbor.RawMessage
	_, err := cbor.UnmarshalFirst(pointer[1:], &fields)
	check.NoError(t, err)
	check.NoError(t, cbor.Unmarshal(fields[0], &index))
	return index
}

var escape = regexp.MustCompile(`\\(?:[0-7]{1,3}|.)`)

// data returns the bytes that a call wrote.
func (c systemCall) data(t *testing.T) []byte {
	quoted := c.args[strings.Index(c.args, `"`) : strings.LastIndex(c.args, `"`)+1]

	// strace omits the leading zeros of an octal escape, and Go requires them.
	quoted = escape.ReplaceAllStringFunc(quoted, func(sequence string) string {
		if value, err := strconv.ParseUint(sequence[1:], 8, 8); err == nil {
			return fmt.Sprintf(`\%03o`, value)
		}
		return sequence
	})

	text, err := strconv.Unquote(quoted)
	check.NoError(t, err)
	return []byte(text)
}

func TestTruncation_NeedsDurableSnapshot(t *testing.T) {
	const (
		mkdir   = `1 mkdirat(AT_FDCWD</>, "/d/snapshots", 0700) = 0` + "\n1 fsync(4</d>) = 0\n"
		syncDir = "1 fsync(4</d/snapshots>) = 0\n"
	)
	point := func(index int) string {
		return `1 openat(AT_FDCWD</>, "/d/snapshots/new", O_WRONLY|O_CREAT, 0600) = 3</d/snapshots/new>` + "\n" +
			fmt.Sprintf(`1 write(3</d/snapshots/new>, "\1\202\30\%o\2", 5) = 5`, index) + "\n" +
			"1 fsync(3</d/snapshots/new>) = 0\n" +
			`1 renameat(AT_FDCWD</>, "/d/snapshots/new", AT_FDCWD</>, "/d/snapshots/pointer") = 0` + "\n"
	}
	beginAt := func(first int) string {
		return fmt.Sprintf(`2 pwrite64(5</d/raft/wal/wal-meta.db>, "{\"MinIndex\":%d}", 4096, 0) = 4096`, first) + "\n"
	}

	for trace, want := range map[string]string{
		point(57) + syncDir + beginAt(58):             "",
		point(57) + syncDir + point(70) + beginAt(58): "",
		point(57) + syncDir + point(70) + beginAt(71): "Raft entries 58 to 70 of /d",
		point(57) + syncDir + beginAt(59):             "Raft entries 58 to 58 of /d",
		point(57) + beginAt(58) + syncDir:             "Raft entries 1 to 57 of /d",
		beginAt(2):                                    "Raft entries 1 to 1 of /d",
	} {
		d := disk{"/d": {inode: &inode{isDir: true}}}
		snapshots := snapshotIndexes{}

		var losses []string
		for _, call := range systemCalls(mkdir + trace) {
			lost, _ := snapshots.uncovered(t, call)
			losses = append(losses, lost...)
			d.apply(call)
			snapshots.update(t, d, call)
		}

		if got := strings.Join(losses, ", "); got != want {
			t.Errorf("after\n%sgot %q as lost, want %q", trace, got, want)
		}
	}
}
