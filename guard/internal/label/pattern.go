package label

import (
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/address"
	"github.com/bizra/bizra/guard/paths"
)

// pattern is one pattern of a label, in lower case. It does not say which kind of target it is for, so it has a form
// for each kind.
type pattern struct {
	text     string // for names
	hasClass bool   // text has ? or [a-z]
	location string // for addresses with a path

	relative string   // for paths from the root of a working tree
	anchored bool     // relative does not match at every depth
	absolute []string // for paths from the root of the machine

	exceptions []pattern
}

// compileAll compiles the patterns of a label. Those that begin with ! become exceptions to the others.
func compileAll(texts []string, places *paths.Map, d *disk.Disk) []pattern {
	var patterns, exceptions []pattern
	for _, text := range texts {
		if rest, found := strings.CutPrefix(text, "!"); found {
			exceptions = append(exceptions, compile(rest, places, d))
		} else {
			patterns = append(patterns, compile(text, places, d))
		}
	}

	// In git the last pattern wins, but those of a label have no order. A pattern that lies wholly within an exception
	// makes sense only after it, so it wins.
	for i := range patterns {
		for _, exception := range exceptions {
			if !covers(exception.relative, patterns[i].relative) {
				patterns[i].exceptions = append(patterns[i].exceptions, exception)
			}
		}
	}
	return patterns
}

// compile anchors a pattern as gitignore(5) does.
func compile(text string, places *paths.Map, files *disk.Disk) pattern {
	compiled := pattern{text: strings.ToLower(text), hasClass: strings.ContainsAny(text, "?[")}
	if strings.Contains(text, "/") {
		if host, file := address.Split(compiled.text); strings.Contains(host, ".") {
			compiled.location = host + strings.TrimSuffix(strings.TrimSuffix(file, "/"), ".git")
		}
	}

	glob := disk.EscapeBraces(text)
	if !doublestar.ValidatePattern(glob) { // an open bracket is then a part of a name
		glob = escape(text)
	}

	switch {
	case !strings.Contains(strings.TrimSuffix(glob, "/"), "/"):
		glob = "**/" + glob
	case strings.HasPrefix(glob, "*/"): // git demands exactly one directory here, but people mean any
		glob = "*" + glob
	}
	if strings.HasSuffix(glob, "/") { // only a directory
		glob += "*"
	}

	compiled.relative = strings.ToLower(strings.TrimPrefix(path.Clean(glob), "/"))
	compiled.anchored = !strings.HasPrefix(glob, "**/")
	if !compiled.anchored {
		return compiled
	}

	// The pattern may lead through a link, and a call may name the link's target.
	dir := glob
	rest := ""
	if strings.ContainsAny(glob, `*?[\`) {
		dir, rest = doublestar.SplitPattern(glob)
	}
	dir = places.Abs(dir, places.Project())
	dirs := []string{dir}
	if target, ok := files.Resolve(dir + "/."); ok && target != dir {
		dirs = append(dirs, target)
	}

	// /*.sql is for the root of the project. As an absolute pattern, /* would match every file.
	for _, dir := range slices.DeleteFunc(dirs, func(f string) bool { return f == "/" }) {
		compiled.absolute = append(compiled.absolute, strings.ToLower(path.Join(escape(dir), rest)))
	}
	return compiled
}

// escape returns a pattern that matches only the text.
func escape(text string) string {
	var escaped strings.Builder
	for _, r := range text {
		if strings.ContainsRune(`\*?[]{}`, r) {
			escaped.WriteByte('\\')
		}
		escaped.WriteRune(r)
	}
	return escaped.String()
}

// covers reports whether a glob matches a path or a directory above it.
func covers(glob, file string) bool {
	// Most patterns are a plain name at any depth, which the path must then contain. U+FFFD is not plain, because the
	// matcher also reads invalid UTF-8 as that character.
	name, isAtAnyDepth := strings.CutPrefix(glob, "**/")
	isPlainName := isAtAnyDepth && !strings.ContainsAny(name, "*?[{\\/\ufffd")
	if isPlainName && !strings.Contains(file, name) {
		return false
	}

	return file != "" && (doublestar.MatchUnvalidated(glob, file) || doublestar.MatchUnvalidated(glob+"/**", file))
}

// matchesPath reports whether the pattern matches a resolved path.
func (p pattern) matchesPath(t target) bool {
	relative := t.relative
	if !p.anchored {
		relative = []string{t.local}
	}

	matches := slices.ContainsFunc(relative, func(file string) bool { return t.overlapsGlob(p.relative, file) }) ||
		slices.ContainsFunc(p.absolute, func(glob string) bool { return t.overlapsGlob(glob, t.absolute) }) ||
		slices.Contains(t.words, p.text)
	if !matches {
		return false
	}

	// An exception for one file does not except the directory that has it.
	exact := target{absolute: t.absolute, relative: t.relative, local: t.local}
	return !slices.ContainsFunc(p.exceptions, func(e pattern) bool { return e.matchesPath(exact) })
}

// overlapsGlob reports whether a glob matches one form of the target, or something that the target includes.
func (t target) overlapsGlob(glob, file string) bool {
	const anyName = "\x00" // only a wildcard matches it
	if covers(glob, file) || (t.tree && covers(glob, path.Join(file, anyName))) {
		return true
	}
	if !t.tree && !t.unexpanded {
		return false
	}

	isSlash := func(r rune) bool { return r == '/' }
	wanted := strings.FieldsFunc(glob, isSlash)
	names := strings.FieldsFunc(file, isSlash)
	for i, want := range wanted {
		switch {
		case want == "**": // any directory may have a match, so only the disk can tell
			return i > 0 && i == len(names) && t.tree
		case i == len(names):
			return t.tree
		case t.unexpanded && names[i] == "**":
			return true
		case doublestar.MatchUnvalidated(want, names[i]):
		case t.unexpanded && doublestar.MatchUnvalidated(disk.EscapeBraces(names[i]), want):
		default:
			return false
		}
	}
	return true
}
