package disk

import (
	"os"
	"path"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Limits of [Disk.Glob].
const (
	entriesMax      = 20_000 // of directories, for one call
	patternBytesMax = 4096   // the longest path on Linux
)

// Fresh returns the same disk with counters of its own, for work that must not use up those of other work. The
// deadline stays the same.
func (d *Disk) Fresh() *Disk {
	if d == nil {
		return nil
	}

	return &Disk{
		limits:   d.limits,
		project:  d.project,
		view:     d.view,
		notLinks: map[string]bool{},
	}
}

// Glob returns the existing paths that match an absolute pattern. The name ** matches any number of names; it follows
// no links, and does not enter .git and node_modules. complete is false if a limit ended the search.
func (d *Disk) Glob(pattern string) (paths []string, complete bool) {
	if d == nil || len(pattern) > patternBytesMax {
		return nil, false
	}

	search := search{Disk: d}
	search.expand("/", strings.Split(strings.Trim(pattern, "/"), "/"))
	for file := range d.view.Files {
		if doublestar.MatchUnvalidated(EscapeBraces(pattern), file) {
			search.found = append(search.found, file)
		}
	}
	return search.found, !search.cut
}

// EscapeBraces escapes the braces in a pattern for package doublestar. Git knows no alternatives, and a shell has
// already expanded them. They could also make a match take exponential time.
func EscapeBraces(pattern string) string {
	return strings.ReplaceAll(strings.ReplaceAll(pattern, "{", "[{]"), "}", "[}]")
}

type search struct {
	*Disk
	found []string
	cut   bool
}

// expand finds the paths below dir that match the names.
func (s *search) expand(dir string, names []string) {
	plain := 0
	for plain < len(names)-1 && !strings.ContainsAny(names[plain], "*?[") {
		plain++
	}
	dir = path.Join(dir, strings.Join(names[:plain], "/"))
	names = names[plain:]

	if len(names) == 0 {
		s.found = append(s.found, dir)
		return
	}

	anyDepth := names[0] == "**"
	if anyDepth && len(names) > 1 {
		s.expand(dir, names[1:])
	}

	for _, entry := range s.list(dir) {
		name := entry.Name()
		child := path.Join(dir, name)

		switch {
		case !anyDepth:
			if name == names[0] || doublestar.MatchUnvalidated(EscapeBraces(names[0]), name) {
				s.expand(child, names[1:])
			}
		case name == ".git", name == "node_modules":
		case entry.IsDir():
			s.expand(child, names)
		case len(names) == 1:
			s.found = append(s.found, child)
		}
	}
}

// list returns the entries of a directory, or none for anything else.
func (s *search) list(dir string) []os.DirEntry {
	s.entries++
	if s.entries > entriesMax {
		s.cut = true
		return nil
	}
	if isVirtual(dir) {
		return nil
	}

	entries, _ := await(s.Disk, func() ([]os.DirEntry, error) { return readDir(s.nativePath(dir), entriesMax) })
	s.entries += len(entries)
	s.cut = s.cut || s.entries > entriesMax || s.missed != nil
	return entries
}
