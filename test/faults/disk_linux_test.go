package faults

import (
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// diskCalls are the system calls that [disk] understands. With "?", strace accepts that a processor lacks the call.
const diskCalls = "openat,mkdirat,linkat,?renameat,renameat2,unlinkat,write,pwrite64,writev,pwritev,copy_file_range," +
	"ftruncate,fsync,fdatasync,?open,?unlink"

// systemCall is a successful call in the output of `strace -f -y`.
type systemCall struct {
	name, args   string
	began, ended int // line numbers, which differ if another thread ran in between
}

var (
	callLine   = regexp.MustCompile(`^(\d+) +(?:(\w+)\(|<\.\.\. )`)
	descriptor = regexp.MustCompile(`\d+<([^>]*)>(\(deleted\))?`)
	pathAt     = regexp.MustCompile(`<([^>]*)>, "([^"]*)"`)
)

// systemCalls returns the successful calls of a trace, in the order in which they ended.
func systemCalls(trace string) (done []systemCall) {
	running := map[string]systemCall{} // by thread
	for i, line := range strings.Split(trace, "\n") {
		match := callLine.FindStringSubmatch(line)
		if match == nil {
			continue
		}

		thread := match[1]
		if name := match[2]; name != "" {
			running[thread] = systemCall{name: name, args: line[len(match[0]):], began: i + 1}
		}
		if strings.HasSuffix(line, "...>") {
			continue
		}

		result := line[strings.LastIndex(line, " = ")+len(" = "):]
		if result[0] != '-' && result[0] != '?' {
			call := running[thread]
			call.ended = i + 1
			done = append(done, call)
		}
	}
	return done
}

// paths returns the files that a call acts on. The last one is its target.
func (c systemCall) paths() (paths []string) {
	// Only SQLite uses these older calls, with absolute paths.
	if c.name == "open" || c.name == "unlink" {
		return []string{strings.Split(c.args, `"`)[1]}
	}

	if strings.HasSuffix(strings.TrimSuffix(c.name, "2"), "at") {
		for _, match := range pathAt.FindAllStringSubmatch(c.args, 2) {
			dir := match[1]
			if filepath.IsAbs(match[2]) {
				dir = ""
			}
			paths = append(paths, filepath.Join(dir, match[2]))
		}
		return paths
	}

	beforeData, _, _ := strings.Cut(c.args, `"`)
	for _, match := range descriptor.FindAllStringSubmatch(beforeData, 2) {
		paths = append(paths, match[1]+match[2])
	}
	return paths
}

// inode is a file or a directory. Times are line numbers of the trace.
type inode struct {
	sealed bool // a segment of attachments whose name was durable before it got its range of entries
	isDir  bool
	writes []systemCall
	synced int // when the latest finished sync began; it covers only what had ended by then
}

func (n *inode) isDirty() bool {
	return len(n.writes) > 0 && n.writes[len(n.writes)-1].ended > n.synced
}

// link is a name in a directory. Its inode is nil after it was removed.
type link struct {
	*inode
	changed int
}

// disk tracks what a power failure could lose, by path. It assumes only what POSIX guarantees: data is durable after a
// sync of the file, and a name after a sync of its directory.
type disk map[string]link

// scanDisk returns the files below root, as durable.
func scanDisk(t *testing.T, root string) disk {
	d := disk{}
	check.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			d[path] = link{inode: &inode{isDir: entry.IsDir()}}
		}
		return err
	}))
	return d
}

func (d disk) apply(call systemCall) {
	paths := call.paths()
	source := paths[0]
	target := paths[len(paths)-1]
	file := d[target].inode

	switch call.name {
	case "open", "openat":
		if file == nil && strings.Contains(call.args, "O_CREAT") {
			d[target] = link{&inode{}, call.ended}
		} else if file != nil && strings.Contains(call.args, "O_TRUNC") {
			file.writes = []systemCall{call}
		}
	case "mkdirat":
		d[target] = link{&inode{isDir: true}, call.ended}
	case "linkat":
		d[target] = link{d[source].inode, call.ended}
	case "unlink", "unlinkat":
		d[target] = link{nil, call.ended}
	case "renameat", "renameat2":
		if moved := d[source].inode; moved != nil {
			moved.sealed = strings.HasPrefix(target, source+"-") && d.unsyncedNames(source, "/") == nil
		}

		for path := range maps.Collect(d.below(source)) {
			d[target+path[len(source):]] = d[path]
			delete(d, path)
		}
		d[target] = link{d[target].inode, call.ended}
		d[source] = link{nil, call.ended}
	case "fsync", "fdatasync":
		if file != nil {
			file.synced = max(file.synced, call.began)
		}
	default:
		if file != nil {
			file.writes = append(file.writes, call)
		}
	}
}

// below yields a path and everything in it.
func (d disk) below(top string) iter.Seq2[string, *inode] {
	return func(yield func(string, *inode) bool) {
		for path, name := range d {
			inside := path == top || strings.HasPrefix(path, top+"/")
			if inside && name.inode != nil && !yield(path, name.inode) {
				return
			}
		}
	}
}

// unsyncedNames lists the names that a power failure could undo, on the way from the directory top to path.
func (d disk) unsyncedNames(path, top string) (losses []string) {
	for ; path != top; path = filepath.Dir(path) {
		if parent := d[filepath.Dir(path)]; parent.inode != nil && d[path].changed > parent.synced {
			losses = append(losses, "the directory entry of "+path)
		}
	}
	return losses
}

// unsynced lists what a power failure could lose of the files at or below path, with their names up to top.
func (d disk) unsynced(path, top string) (losses []string) {
	for name, file := range d.below(path) {
		if file.isDir || disposable.MatchString(name) {
			continue
		}

		losses = append(losses, d.unsyncedNames(name, top)...)
		if file.isDirty() {
			last := file.writes[len(file.writes)-1]
			losses = append(losses, fmt.Sprintf("the data of %s (%s in line %d of the trace, last sync in line %d)",
				name, last.name, last.ended, file.synced))
		}
	}
	return losses
}

// unsyncedText returns nil if a file at or below path has a durable copy of a text. Unlike [disk.unsynced], it allows
// other writes to be in progress.
func (d disk) unsyncedText(path, text string) []string {
	losses := []string{fmt.Sprintf("%q in %s", text, path)}
	for name, file := range d.below(path) {
		hasText := func(write systemCall) bool { return write.ended < file.synced && strings.Contains(write.args, text) }
		if !slices.ContainsFunc(file.writes, hasText) {
			continue
		}

		// A voter finds a segment under both names, so it may be sealing one right now.
		if file.sealed {
			return nil
		}

		losses = d.unsyncedNames(name, "/")
		if losses == nil {
			break
		}
	}
	return losses
}

func TestDisk_FindsUnsyncedData(t *testing.T) {
	const (
		create  = `1 openat(AT_FDCWD</d>, "f", O_RDWR|O_CREAT, 0600) = 3</d/f>` + "\n"
		write   = `1 write(3</d/f>, "a = -1", 6) = 6` + "\n"
		sync    = "1 fsync(3</d/f>) = 0\n"
		failed  = "1 fsync(3</d/f>) = -1 EIO (Input/output error)\n"
		begin   = "2 fsync(3</d/f> <unfinished ...>\n"
		end     = "2 <... fsync resumed>) = 0\n"
		syncDir = "1 fsync(4</d>) = 0\n"
		rename  = `1 renameat(AT_FDCWD</>, "/d/f", AT_FDCWD</>, "/d/g") = 0` + "\n"
	)
	for trace, want := range map[string]string{
		create + syncDir + write + begin + end:   "",
		create + syncDir + write + begin:         "the data of /d/f",
		create + syncDir + begin + write + end:   "the data of /d/f",
		create + syncDir + write + failed:        "the data of /d/f",
		create + write + sync:                    "the directory entry of /d/f",
		create + write + sync + syncDir + rename: "the directory entry of /d/g",
		create + write + rename + syncDir:        "the data of /d/g",
	} {
		d := disk{"/d": {inode: &inode{isDir: true}}}
		for _, call := range systemCalls(trace) {
			d.apply(call)
		}

		lineNumbers := regexp.MustCompile(` \(.*?\)`)
		if got := lineNumbers.ReplaceAllString(strings.Join(d.unsynced("/d", "/"), ", "), ""); got != want {
			t.Errorf("after\n%sgot %q as not synced, want %q", trace, got, want)
		}
	}
}
