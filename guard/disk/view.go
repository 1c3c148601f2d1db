package disk

import (
	"strings"

	"github.com/bizra/bizra/guard/paths"
)

// View says how the disk of a recorded call differs from that of this machine. The zero value is this machine's disk.
type View struct {
	// Files has the texts of files that are laid over the disk, by their paths. Their directories need not exist.
	Files map[string]string
	// Checkout is a directory that is read in place of the project. The call keeps its own paths, so it does not matter
	// where the checkout is.
	Checkout string
}

// Has reports whether a path is one of the files, or a directory above one.
func (v View) Has(p string) bool {
	_, ok := v.Files[p]
	return ok || len(v.names(p)) > 0
}

// names returns the names that the files add to a directory. A name may occur several times.
func (v View) names(dir string) (names []string) {
	for p := range v.Files {
		if rest, ok := strings.CutPrefix(p, strings.TrimSuffix(dir, "/")+"/"); ok {
			name, _, _ := strings.Cut(rest, "/")
			names = append(names, name)
		}
	}
	return names
}

// statInView reports whether the view has a file or directory at a path. It hides a link that the disk has there.
func (d *Disk) statInView(p string) (dir, ok bool) {
	if d == nil {
		return false, false
	}
	isZero := d.view.Checkout == "" && len(d.view.Files) == 0
	if isZero {
		return false, false
	}
	_, file := d.view.Files[p]
	return !file, d.view.Has(p) || paths.Under(d.project, p)
}

// actualPath returns the path on this machine for a path of the call.
func (d *Disk) actualPath(p string) string {
	if rest, ok := strings.CutPrefix(p, d.project); ok && d.view.Checkout != "" && (rest == "" || rest[0] == '/') {
		return d.view.Checkout + rest
	}
	return p
}
