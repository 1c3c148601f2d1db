// Package disk reads files of this machine to settle what a tool call leaves open: is a directory committed, where does
// a link lead, what does a script of the project do?
//
// It only reads, and only from local file systems, because remote ones may hang. Time, bytes and file accesses are
// limited for each call. Beyond a limit, it reports that nothing is known. It starts no program, not even git, because
// an agent may have written the settings that name other programs to run.
package disk

import (
	"debug/buildinfo"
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
	looksMax     = 500
	fileBytesMax = 64 << 10
	bytesMax     = 512 << 10
	timeMax      = 500 * time.Millisecond
	linksMax     = 20
)

// Disk reads files. Paths are absolute and in Unix form. It must not be used concurrently. A nil disk knows nothing.
type Disk struct {
	looks, bytes int
	entries      int // of directories, see [Disk.Glob]
	until        time.Time
	mounts       []mount
	project      string
	view         View
	notLinks     map[string]bool // paths that Resolve has looked at
	avoided      []string        // see [Disk.Avoid]
}

// mount is a mounted file system. A remote one may never respond.
type mount struct {
	path  string
	local bool
}

// New returns a disk for a call in a project, or nil if the project's directory does not exist or is not local.
func New(project string, v View) *Disk {
	d := &Disk{until: time.Now().Add(timeMax), mounts: mounts(), project: project, view: v, notLinks: map[string]bool{}}
	if dir, ok := d.IsDir(project); !ok || !dir {
		return nil
	}
	return d
}

// may counts an access to a path and reports whether it is allowed.
func (d *Disk) may(p string) bool {
	if d == nil {
		return false
	}
	d.looks++
	if d.looks > looksMax || d.late() || !strings.HasPrefix(p, "/") {
		return false
	}
	return d.local(p)
}

// local reports whether a path is on a local file system.
func (d *Disk) local(p string) bool {
	p = d.actual(p)
	local := true
	longest := 0
	for _, m := range d.mounts {
		if len(m.path) >= longest && (p == m.path || m.path == "/" || strings.HasPrefix(p, m.path+"/")) {
			local = m.local
			longest = len(m.path)
		}
	}
	return local
}

// late reports whether the time for this call is used up.
func (d *Disk) late() bool { return time.Now().After(d.until) }

// native converts a path to the form of this operating system.
func (d *Disk) native(p string) string {
	p = d.actual(p)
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
		if !d.local(p) {
			return false
		}
		avoided, err := os.Lstat(d.native(p))
		return err == nil && os.SameFile(file, avoided)
	}
	return file.Mode().IsRegular() && !slices.ContainsFunc(d.avoided, isSame)
}

// open opens a file if that is safe. It follows links.
func (d *Disk) open(p string) (*os.File, error) {
	info, err := os.Stat(d.native(p))
	if err != nil {
		return nil, err
	}
	if !d.mayOpen(info) {
		return nil, fs.ErrPermission
	}
	return os.Open(d.native(p))
}

// IsDir reports whether a path is a directory. ok is false if nothing exists there or the access is not allowed.
func (d *Disk) IsDir(p string) (dir, ok bool) {
	if dir, ok := d.laid(p); ok {
		return dir, true
	}
	if !d.may(p) {
		return false, false
	}
	info, err := os.Stat(d.native(p))
	return err == nil && info.IsDir(), err == nil
}

// namesMax is the number of names that are read from one directory.
const namesMax = 1000

// Names returns the names in a directory.
func (d *Disk) Names(p string) []string {
	if dir, _ := d.IsDir(p); !dir {
		return nil
	}

	var names []string
	if f, err := os.Open(d.native(p)); err == nil {
		defer f.Close()
		names, _ = f.Readdirnames(namesMax) // after an error, the names before it
	}

	names = append(names, d.view.names(p)...)
	slices.Sort(names)
	return slices.Compact(names)
}

// GoPackage returns the path of the package from which a Go program was built, or "" for any other file.
func (d *Disk) GoPackage(p string) string {
	p, ok := d.Resolve(p + "/.")
	if !ok || !d.may(p) {
		return ""
	}
	if info, err := os.Lstat(d.native(p)); err != nil || !d.mayOpen(info) {
		return ""
	}

	build, err := buildinfo.ReadFile(d.native(p))
	if err != nil {
		return ""
	}
	return build.Path
}

// Read returns the text of a file of at most 64 KiB.
func (d *Disk) Read(p string) (string, bool) {
	p, ok := d.Resolve(p + "/.")
	if !ok || d.bytes > bytesMax {
		return "", false
	}
	if text, laid := d.view.Files[p]; laid && len(text) <= fileBytesMax {
		d.bytes += len(text)
		return text, true
	} else if laid || !d.may(p) {
		return "", false
	}

	info, err := os.Lstat(d.native(p))
	if err != nil || !d.mayOpen(info) || info.Size() > fileBytesMax {
		return "", false
	}

	f, err := os.Open(d.native(p))
	if err != nil {
		return "", false
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, fileBytesMax))
	d.bytes += len(text)
	return string(text), err == nil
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
		if _, laid := d.laid(next); laid || d.notLinks[next] {
			at = next
			continue
		}
		if !d.may(next) {
			return "", false
		}

		target, err := os.Readlink(d.native(next))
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
