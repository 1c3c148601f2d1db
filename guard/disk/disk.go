// Package disk inspects the local file system to resolve facts about a tool call, such as whether a directory is
// committed, where a symlink points, or what a project script does.
//
// Access is read-only, and time, bytes and file operations are limited per call. An unreadable file yields an
// [UnseenError] and is never treated as missing; [Disk.Missed] reports an exceeded limit even if the caller discarded
// that error. The package never runs external programs, including git, because an agent may have configured them to run
// other code.
package disk

import (
	"cmp"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Limits for one call.
const (
	looksMax     = 20_000
	fileBytesMax = 1 << 20
	bytesMax     = 16 << 20
	timeMax      = 5 * time.Second // a hook has 20 s
	linksMax     = 40              // as on Linux, so a command cannot follow more either
)

// Disk reads files. Paths are absolute and in Unix form. It must not be used concurrently. A nil disk knows nothing.
type Disk struct {
	*limits

	looks, bytes int
	entries      int // of directories, see [Disk.Glob]
	project      string
	view         View
	notLinks     map[string]bool // paths that Resolve has looked at
	avoided      []string        // see [Disk.Avoid]
}

// Open returns a disk for a call in a project, or nil if the project's directory is known not to exist.
func (m *Machine) Open(project string, v View) *Disk {
	shared := &limits{now: m.Now, stalls: &m.stalls}
	if shared.now == nil {
		shared.now = time.Now
	}
	shared.until = shared.now().Add(timeMax)

	d := &Disk{limits: shared, project: project, view: v, notLinks: map[string]bool{}}
	isDir, err := d.stat(project)
	if errors.Is(err, ErrAbsent) || (err == nil && !isDir) {
		return nil
	}
	return d
}

// Check returns an error if the guard cannot read a project's directory within its limits.
func Check(project string) error {
	d := new(Machine).Open(project, View{})
	_, err := accessPath(d, project, func(native string) ([]os.DirEntry, error) { return readDir(native, 1) })
	return err
}

// nativePath converts a path to the form of this operating system.
func (d *Disk) nativePath(p string) string {
	p = d.actualPath(p)
	if runtime.GOOS == "windows" && len(p) > 1 && (len(p) == 2 || p[2] == '/') {
		p = p[1:2] + ":" + p[2:] + "/"
	}
	return filepath.FromSlash(p)
}

// Avoid keeps the disk from opening some files, under any name. It is for the files of SQLite that this process uses:
// closing a file ends all POSIX locks that the process has on it.
func (d *Disk) Avoid(paths ...string) {
	if d != nil {
		d.avoided = append(d.avoided, paths...)
	}
}

// mayOpen reports whether a file is safe to open. A named pipe is not, because it would block.
func (d *Disk) mayOpen(file fs.FileInfo) bool {
	isSame := func(p string) bool {
		avoided, err := os.Lstat(d.nativePath(p))
		return err == nil && os.SameFile(file, avoided)
	}
	return file.Mode().IsRegular() && !slices.ContainsFunc(d.avoided, isSame)
}

// open opens a file if that is safe. It follows links.
func (d *Disk) open(p string) (*os.File, error) {
	info, err := os.Stat(d.nativePath(p))
	if err != nil {
		return nil, err
	}
	if !d.mayOpen(info) {
		return nil, fs.ErrPermission
	}
	return os.Open(d.nativePath(p))
}

// IsDir reports whether a path is a directory. ok is false if nothing is known to exist there; see [Disk.Missed].
func (d *Disk) IsDir(p string) (dir, ok bool) {
	dir, err := d.stat(p)
	return dir, err == nil
}

func (d *Disk) stat(p string) (isDir bool, _ error) {
	if isDir, ok := d.statInView(p); ok {
		return isDir, nil
	}

	info, err := accessPath(d, p, os.Stat)
	return err == nil && info.IsDir(), err
}

// readDir returns at most so many entries of a directory.
func readDir(native string, most int) ([]os.DirEntry, error) {
	// The dot makes the call fail for a named pipe, which would block it.
	dir, err := os.Open(native + "/.") //nolint:gosec // the guard reads the paths that a call names
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	entries, err := dir.ReadDir(most)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	return entries, err
}

// Names returns the names in a directory.
func (d *Disk) Names(p string) []string {
	if dir, _ := d.IsDir(p); !dir {
		return nil
	}

	entries, _ := accessPath(d, p, func(native string) ([]os.DirEntry, error) { return readDir(native, entriesMax+1) })
	if len(entries) > entriesMax {
		_ = d.recordMiss(fmt.Sprintf("a directory has more than %d entries", entriesMax))
	}

	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}

	names = append(names, d.view.names(p)...)
	slices.Sort(names)
	return slices.Compact(names)
}

// GoPackage returns the path of the package from which a Go program was built, or "" for any other file.
func (d *Disk) GoPackage(p string) string {
	p, ok := d.Resolve(p + "/.")
	if !ok {
		return ""
	}

	pkg, _ := accessPath(d, p, func(string) (string, error) {
		file, err := d.open(p)
		if err != nil {
			return "", err
		}
		defer file.Close()

		if build, err := buildinfo.Read(file); err == nil {
			return build.Path, nil
		}
		return "", ErrAbsent
	})
	return pkg
}

// Read returns the text of a regular file. The error is [ErrAbsent] or an [UnseenError].
func (d *Disk) Read(p string) (string, error) {
	p, ok := d.Resolve(p + "/.")
	if !ok {
		return "", cmp.Or(d.Missed(), ErrAbsent)
	}
	if d.bytes > bytesMax {
		return "", d.recordMiss(fmt.Sprintf("the call reads more than %d MiB of files", bytesMax>>20))
	}

	text, isLaid := d.view.Files[p]
	if !isLaid {
		file, err := d.readFile(p, fileBytesMax)
		if err != nil {
			return "", err
		}
		text = string(file.content)
	}
	if len(text) > fileBytesMax {
		return "", tooLargeError(fileBytesMax)
	}

	d.bytes += len(text)
	return text, nil
}

func tooLargeError(most int64) error {
	return &UnseenError{Reason: fmt.Sprintf("it is larger than %d MiB", most>>20)}
}

// snapshot is a file at one time.
type snapshot struct {
	content  []byte
	modified time.Time
}

// readFile reads a file of at most so many bytes. It does not follow a link at the end of the path.
func (d *Disk) readFile(p string, most int64) (snapshot, error) {
	return accessPath(d, p, func(native string) (snapshot, error) {
		info, err := os.Lstat(native)
		switch {
		case err != nil:
			return snapshot{}, err
		case info.IsDir():
			return snapshot{}, ErrAbsent
		case !d.mayOpen(info):
			return snapshot{}, &UnseenError{Reason: "it is not safe to open"}
		case info.Size() > most:
			return snapshot{}, tooLargeError(most)
		}

		file, err := os.Open(native) //nolint:gosec // the guard reads the paths that a call names
		if err != nil {
			return snapshot{}, err
		}
		defer file.Close()

		content, err := io.ReadAll(io.LimitReader(file, most+1))
		return snapshot{content: content, modified: info.ModTime()}, err
	})
}

// Resolve follows the links in a path. It does not follow a link at the end, because deleting the link keeps its
// target. To follow that one too, append "/.".
func (d *Disk) Resolve(p string) (string, bool) {
	if d == nil {
		return "", false
	}

	through := strings.HasSuffix(p, "/.")
	rest := strings.Split(strings.Trim(strings.TrimSuffix(p, "/."), "/"), "/")
	at := "/"
	for links := 0; len(rest) > 0; {
		next := path.Join(at, rest[0])
		rest = rest[1:]
		if len(rest) == 0 && !through {
			return next, true
		}
		if _, laid := d.statInView(next); laid || d.notLinks[next] {
			at = next
			continue
		}
		target, err := accessPath(d, next, readLink)
		if err != nil && d.missed != nil && errors.Is(err, d.missed) {
			return "", false
		}
		if err != nil { // not a link, or does not exist
			d.notLinks[next] = true
			at = next
			continue
		}

		links++
		if links > linksMax {
			return "", false
		}

		target = filepath.ToSlash(target)
		if !path.IsAbs(target) {
			target = path.Join(at, target)
		}

		// The target may have links itself, so begin again at the root.
		rest = append(strings.Split(strings.Trim(target, "/"), "/"), rest...)
		at = "/"
	}

	return at, true
}

// readLink is [os.Readlink] with the same error for a file that is no link on every operating system.
func readLink(native string) (string, error) {
	info, err := os.Lstat(native)
	if err != nil {
		return "", err
	}
	if info.Mode().IsRegular() || info.IsDir() {
		return "", ErrAbsent
	}
	return os.Readlink(native)
}
