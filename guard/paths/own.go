package paths

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
)

// ownFiles lists the files of bizra that decide what agents may do, or that are secret. The secret ones have "key" in
// their names.
var ownFiles = lexicon.List("own-files")

// AddOwn tells the map of another directory with bizra's files than ~/.bizra. It ignores a directory that contains the
// home.
func (m *Map) AddOwn(dir string) {
	dir = Unix(dir)
	if dir != "" && !Under(m.home, dir) && !slices.Contains(m.own, dir) {
		m.own = append(m.own, dir)
	}
}

// AddDev is [Map.AddOwn] for the directory of `bizra dev`. The user's commands may choose its logins by default, so an
// agent must not be able to point them at other keys or nodes.
func (m *Map) AddDev(dir string) {
	if slices.Contains(m.own, Unix(dir)) {
		return
	}

	m.AddOwn(dir)
	m.dev = append(m.dev, Unix(dir))
}

// IsDevDocument reports whether an absolute path is the federation document of `bizra dev`.
func (m *Map) IsDevDocument(abs string) bool {
	return path.Base(abs) == "federation.json" && slices.Contains(m.dev, path.Dir(abs))
}

// LoginDirs returns the directories in which `bizra login` may store contexts. It omits the directory of `bizra dev`,
// because agents may use its logins.
func (m *Map) LoginDirs() (dirs []string) {
	for _, dir := range m.own {
		if !slices.Contains(m.dev, dir) {
			dirs = append(dirs, dir+"/contexts")
		}
	}
	return dirs
}

// appendLowerNames appends the elements of a path, in lower case.
func appendLowerNames(names []string, file string) []string {
	for name := range strings.SplitSeq(strings.ToLower(file), "/") {
		names = append(names, name)
	}
	return names
}

// Own reports whether an absolute path, which may have wildcards, can be in a directory of bizra. rest is the path
// within that directory.
func (m *Map) Own(abs string) (rest string, ok bool) {
	const usualNames = 12 // a constant capacity keeps the lists on the stack

	names := appendLowerNames(make([]string, 0, usualNames), abs)
	for _, dir := range m.own {
		n := strings.Count(dir, "/") + 1
		isAllOfParent := len(names) == n && MatchesAll(names[n-1]) // ~/.* is the whole home
		if len(names) < n || isAllOfParent {
			continue
		}

		own := appendLowerNames(make([]string, 0, usualNames), dir)
		if slices.EqualFunc(names[:n], own, Expands) {
			return strings.Join(names[n:], "/"), true
		}
	}

	return "", false
}

// OwnBelow returns the files of bizra that a search for a name finds below a directory.
func (m *Map) OwnBelow(root, name string) (files []string) {
	for _, dir := range m.own {
		for _, file := range ownFiles {
			if Under(dir, root) && Expands(strings.ToLower(name), file) {
				files = append(files, dir+"/"+file)
			}
		}
	}
	return files
}

// Expands reports whether a shell would expand a pattern to a name. Wildcards do not match a dot at the beginning.
func Expands(pattern, name string) bool {
	if pattern == name || !strings.ContainsAny(pattern, "*?[") {
		return pattern == name
	}
	matches, _ := path.Match(strings.ReplaceAll(pattern, "[!", "[^"), name) // an invalid pattern matches nothing
	return matches && (!strings.HasPrefix(name, ".") || pattern[0] == '.')
}

// classifyOwn classifies a path within a directory of bizra.
func classifyOwn(rest string) Place {
	top, _, _ := strings.Cut(rest, "/")

	// These directories have the texts of every project.
	inRegion := Expands(top, "region") && rest != "region/federation.json"
	hasMemories := Expands(top, "waiting") || inRegion

	// Logins and servers have keys and invitations, also under names that do not say so.
	if Expands(top, "contexts") || Expands(top, "nodes") {
		return Place{effect.Secret, effect.InHome, true}
	}

	// Each region has a directory of keys, which a wildcard may match.
	inAnyDir := top != rest && strings.ContainsAny(top, "*?[")
	matchesKey := func(file string) bool { return strings.Contains(file, "key") && Expands(top, file) }
	if hasMemories || inAnyDir || strings.Contains(rest, "key") || slices.ContainsFunc(ownFiles, matchesKey) {
		return Place{effect.Secret, effect.InHome, true}
	}
	return Place{effect.Guard, effect.InHome, true}
}
