package label

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
)

// File is a file or directory that a call names.
type File struct {
	Path   string // absolute, or beginning with a mark; it may have links, wildcards and ".."
	Does   effect.Verb
	Tree   bool // with everything in it
	Remote bool // not on the disk of this machine
	Guess  bool // the word may be something else, so it counts only if the file exists
}

// target is a resolved path in the forms that patterns are matched with, in lower case.
type target struct {
	absolute   string
	relative   []string // to the project and to the working tree that has the file
	local      string   // relative to the project if it is in it; the path above a project says nothing about a file
	words      []string // of local: prod matches shop-prod.db
	tree       bool
	unexpanded bool // it has wildcards, and the disk did not tell what they match
}

// File returns the labels of a file.
func (m *Matcher) File(file File) effect.Labels {
	labels, known := m.files[file]
	if known || len(m.labels) == 0 {
		return labels
	}

	m.cut = false
	labels = m.labelsOfMatches(file)
	m.unsearched[file] = m.cut
	if labels != "" && file.Guess && !m.exists(file.Path) {
		labels = ""
	}

	m.files[file] = labels
	return labels
}

// IsUnsearched reports whether [Matcher.File] has reached a limit in a directory, and so may have missed labels.
func (m *Matcher) IsUnsearched(file File) bool { return m.unsearched[file] }

// exists reports whether a path is on the disk, or has wildcards that match something there.
func (m *Matcher) exists(p string) bool {
	d := m.disk.Fresh()
	_, exists := d.IsDir(p)
	if exists || !strings.ContainsAny(p, "*?[") {
		return exists
	}

	matches, _ := d.Glob(path.Clean(p))
	return len(matches) > 0
}

// labelsOfMatches returns the labels of a file and of everything that its wildcards match.
func (m *Matcher) labelsOfMatches(file File) effect.Labels {
	if !strings.HasPrefix(file.Path, "/") { // "$ROOT"/migrations probably is in the project
		_, rest, _ := strings.Cut(mark.Readable(file.Path), "/")
		if rest == "" {
			return ""
		}
		file.Path = m.places.Project() + "/" + rest
	}
	file.Path = mark.Readable(file.Path)

	wild := strings.ContainsAny(file.Path, "*?[")
	if file.Remote {
		return m.labelsOfPath(path.Clean(file.Path), file, wild)
	}
	mayBeCostly := file.Guess && strings.Contains(file.Path, "**") // not worth a search of the whole project
	if !wild || mayBeCostly {
		// With shared limits, a call could hide a link behind many other files.
		return m.labelsThroughLinks(m.disk.Fresh(), file, false)
	}

	d := m.searchDisk(file)
	matches, complete := d.Glob(path.Clean(file.Path))
	labels := m.labelsThroughLinks(m.disk.Fresh(), file, !complete)
	for _, match := range matches {
		file.Path = match
		labels = labels.Union(m.labelsThroughLinks(d, file, false))
	}
	return labels
}

// searchDisk returns the disk whose limits a search counts against. Reads cannot use up those of changes, nor guesses
// those of reads.
func (m *Matcher) searchDisk(file File) *disk.Disk {
	switch {
	case file.Guess:
		return m.guesses
	case file.Does == effect.Read:
		return m.reads
	}
	return m.disk
}

// labelsThroughLinks returns the labels of a path as it is written, and of the place to which its links lead.
func (m *Matcher) labelsThroughLinks(d *disk.Disk, file File, unexpanded bool) (labels effect.Labels) {
	if file.Tree {
		isDir, exists := d.IsDir(file.Path)
		file.Tree = isDir || !exists
	}

	paths := []string{path.Clean(file.Path)}
	if entry, ok := d.Resolve(file.Path); ok {
		paths = append(paths, entry)
	}
	if file.Does != effect.Delete { // deleting a link keeps its target
		if content, ok := d.Resolve(file.Path + "/."); ok {
			paths = append(paths, content)
		}
	}

	paths = slices.Compact(paths)
	for _, p := range paths {
		labels = labels.Union(m.labelsOfPath(p, file, unexpanded))
	}

	// Agents search whole projects all the time, so only a change is worth listing a directory.
	if file.Tree && file.Does != effect.Read {
		labels = labels.Union(m.labelsOfContent(paths[len(paths)-1]))
	}
	return labels
}

// labelsOfContent returns the labels of the files in a directory. Words in their names do not count, because nearly
// every large directory has one such as react.production.js.
func (m *Matcher) labelsOfContent(dir string) (labels effect.Labels) {
	if path.Base(dir) == "node_modules" {
		return ""
	}

	files, complete := m.disk.Glob(dir + "/**")
	m.cut = m.cut || (!complete && m.disk != nil && m.namesFiles)
	for _, file := range files {
		labels = labels.Union(m.match(m.targetAt(file, m.workingTree(dir))))
	}
	return labels
}

// labelsOfPath returns the labels of one path of a file.
func (m *Matcher) labelsOfPath(p string, file File, unexpanded bool) effect.Labels {
	root := ""
	if !file.Remote {
		root = m.workingTree(path.Dir(p))
	}

	t := m.targetAt(p, root)
	t.words = wordsIn(t.local)
	t.tree = file.Tree
	t.unexpanded = unexpanded
	return m.match(t)
}

func (m *Matcher) workingTree(dir string) string {
	root, known := m.trees[dir]
	if !known && m.anchored {
		root = m.repos.WorkingTree(dir)
		m.trees[dir] = root
	}
	return root
}

func (m *Matcher) targetAt(p, workingTree string) target {
	t := target{absolute: strings.ToLower(p)}
	below := func(root string) string {
		return strings.TrimPrefix(strings.TrimPrefix(t.absolute, strings.ToLower(root)), "/")
	}

	t.local = below("/")
	if project := m.places.Project(); paths.Under(p, project) {
		t.local = below(project)
		t.relative = append(t.relative, t.local)
	}
	if workingTree != "" && workingTree != m.places.Project() {
		t.relative = append(t.relative, below(workingTree))
	}
	return t
}

func (m *Matcher) match(t target) effect.Labels {
	if m.exceedsLimit(len(t.absolute)) {
		return m.all
	}
	return m.labelsWith(func(p pattern) bool { return p.matchesPath(t) })
}
