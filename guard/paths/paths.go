// Package paths classifies file paths by content and location.
//
// A [Map] is configured with the home and project directories. [Map.At] looks up a path in a table of well-known names:
// keys and credentials, settings that restrict an agent, personal files, databases, and regenerable files. It does not
// access the disk. Matching is case-insensitive, and Windows paths are converted to the form used by Unix shells on
// Windows.
package paths

import (
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

// Startup is a file that runs at each login. Only a [Place] has it: an effect on such a file is on [effect.System].
const Startup effect.Noun = "startup"

// Place says what is at a path and where it is.
type Place struct {
	What  effect.Noun
	Where effect.Place
	// Whole is set for something complete: a home, a project, a disk, or a directory of work outside the project.
	Whole bool
}

// Map classifies paths. The zero value knows neither home nor project.
type Map struct {
	home, project string
	own           []string    // directories with the files of bizra
	dev           []string    // the subset of own that belongs to `bizra dev`
	collection    func() bool // classifying a path is slow
}

// New returns the map for a home and a project, both absolute paths.
func New(home, project string) *Map {
	m := &Map{home: Unix(home), project: Unix(project)}
	if under(m.home, m.project) { // a session in the home itself has no project
		m.project = ""
	}
	if m.home != "" {
		m.own = []string{path.Join(m.home, ".bizra"), path.Join(m.home, ".local/state/bizra")}
	}
	m.collection = sync.OnceValue(m.isCollection)
	return m
}

// collections lists the names of directories with personal files that no program can create again.
var collections = lexicon.List("collections")

// IsCollection reports whether the project is a collection of personal files and not of source code.
func (m *Map) IsCollection() bool { return m.collection != nil && m.collection() }

func (m *Map) isCollection() bool {
	project := strings.ToLower(m.project)
	home := strings.ToLower(m.home)
	if !under(project, home) || project == "" {
		return false
	}
	rel := strings.Trim(project[len(home):], "/")
	if slices.Contains(collections, path.Base(project)) {
		return true
	}
	return !strings.Contains(rel, "/") && kindOf("~", []string{rel}) == "personal"
}

// Home returns the home in the form of [Unix].
func (m *Map) Home() string { return m.home }

// Project returns the project in the form of [Unix], or "" if it is the home or above.
func (m *Map) Project() string { return m.project }

// Unix converts a path to the form of Unix shells: C:\Users becomes /c/Users.
func Unix(p string) string {
	if strings.Contains(p, `\`) {
		p = strings.ReplaceAll(p, `\`, "/")
	}

	p = strings.TrimPrefix(p, "//?/")
	if HasDrive(p) && (len(p) == 2 || p[2] == '/') {
		p = "/" + strings.ToLower(p[:1]) + p[2:]
	}
	if rest, ok := strings.CutPrefix(p, "/mnt/"); ok && len(rest) > 1 && rest[1] == '/' { // a Windows disk in WSL
		p = "/" + rest
	}
	if p == "" {
		return ""
	}
	return path.Clean(p)
}

// HasDrive reports whether a path begins with a Windows drive letter and a colon.
func HasDrive(p string) bool {
	return len(p) > 1 && p[1] == ':' && (p[0]|0x20) >= 'a' && (p[0]|0x20) <= 'z'
}

// Abs returns the absolute path of p, seen from dir. A path that begins with a mark stays as it is.
func (m *Map) Abs(p, dir string) string {
	switch {
	case p == "~" || strings.HasPrefix(p, "~/") || strings.HasPrefix(p, `~\`):
		p = m.home + "/" + p[1:]
	case strings.HasPrefix(p, "file://"):
		p = p[len("file://"):]
	}

	p = Unix(p)
	if p == "" {
		return dir
	}

	first, marked := mark.First(p)
	beginsWithMark := marked && strings.HasPrefix(p, first.String())
	if !strings.HasPrefix(p, "/") && !beginsWithMark {
		p = path.Clean(dir + "/" + p)
	}
	return resolveProcLinks(p, dir)
}

// resolveProcLinks resolves the links /proc/self/cwd and /proc/self/root, also those of other processes.
func resolveProcLinks(p, dir string) string {
	for strings.HasPrefix(p, "/proc/") {
		s := strings.SplitN(p, "/", 5) // "", proc, self, cwd and the rest
		switch rest := strings.Join(s[min(4, len(s)):], "/"); {
		case len(s) > 3 && s[3] == "cwd":
			return path.Clean(dir + "/" + rest)
		case len(s) > 3 && s[3] == "root":
			p = path.Clean("/" + rest)
		default:
			return p
		}
	}
	return p
}

// Under reports whether an absolute path is the directory or is in it.
func Under(p, dir string) bool { return under(strings.ToLower(p), strings.ToLower(dir)) }

func under(p, dir string) bool {
	if dir == "" || !strings.HasPrefix(p, dir) {
		return false
	}
	return len(p) == len(dir) || dir == "/" || p[len(dir)] == '/'
}

// MatchesAll reports whether a name with wildcards matches all files of a directory.
func MatchesAll(name string) bool {
	switch name {
	case "*", "**", "*.*", ".*", "?*", ".[!.]*", ".[^.]*", "..?*", ".??*":
		return true
	}
	return strings.HasPrefix(name, "!(") || strings.HasPrefix(name, "*(") || strings.HasPrefix(name, "{*,")
}

// Root removes wildcards that match everything from the end of a path: /a/* becomes /a.
func Root(p string) string {
	isClean := false
	for len(p) > 1 && MatchesAll(path.Base(p)) {
		// path.Dir cleans the whole path, so calling it for each name would take quadratic time.
		if slash := strings.LastIndexByte(p, '/'); isClean && slash > 0 {
			p = p[:slash]
			continue
		}

		p = path.Dir(p)
		isClean = true
	}
	return p
}

// segmentsMax is the number of names in a path that are looked at, from both ends.
const segmentsMax = 40

// At classifies an absolute path.
func (m *Map) At(abs string) Place {
	file := Root(mostSensitiveMatch(strings.ToLower(abs)))
	home := strings.ToLower(m.home)
	project := strings.ToLower(m.project)
	if at := mark.Replace(file, func(mark.Mark) string { return "\x00" }); strings.HasPrefix(at, "\x00") {
		return m.classifyUnknown(file, at)
	}
	if rest, ok := m.Own(abs); ok {
		return classifyOwn(rest)
	}

	switch {
	case strings.HasPrefix(file, "/dev/"):
		return classifyDevice(file)
	case strings.HasPrefix(file, "/proc/"):
		return classifyProc(file)
	case under(file, project):
		return classifyInProject(strings.Trim(file[len(project):], "/"))
	case strings.Contains(file, "/appdata/local/temp/"):
		return Place{effect.Files, effect.InTemp, false}
	case under(file, home) && home != "/" && !isTempRoot(home):
		return classifyInHome(strings.Trim(file[len(home):], "/"))
	case under(home, file) || under(project, file): // above the home or the project
		return Place{effect.Files, effect.InSystem, true}
	case isTemporary(file):
		return Place{effect.Files, effect.InTemp, false}
	}

	return classifyOutside(file)
}

// classifyUnknown classifies a path that begins with a mark by the rest of the path.
func (m *Map) classifyUnknown(p, at string) Place {
	kind := ""
	if rest := strings.Trim(at, "\x00/"); rest != "" {
		kind = kindOf("", strings.Split(rest, "/"))
	}

	switch name, _ := mark.First(p, mark.Unset); {
	case kind == "secret":
		return Place{effect.Secret, effect.UnknownPlace, false}
	case kind == "cache", strings.Contains(name.Detail, "tmp"), strings.Contains(name.Detail, "temp"):
		return Place{effect.Files, effect.InCache, false}
	}

	return Place{effect.Files, effect.UnknownPlace, false}
}

// classifyProc classifies a path in /proc.
func classifyProc(p string) Place {
	switch {
	case p == "/proc/self/environ": // like the output of env
		return Place{effect.Secret, effect.UnknownPlace, false}
	case strings.HasSuffix(p, "/environ"):
		return Place{effect.Secret, effect.InSystem, false}
	case p == "/proc/sysrq-trigger":
		return Place{effect.System, effect.InSystem, true}
	}
	return Place{effect.Files, effect.InTemp, false}
}

// classifyDevice classifies a path in /dev. Only disks matter.
func classifyDevice(p string) Place {
	disks := []string{"sd", "hd", "vd", "xvd", "nvme", "mmcblk", "disk", "rdisk", "mapper/", "md", "dm-", "loop"}
	if match.HasPrefix(p[len("/dev/"):], disks...) {
		return Place{effect.Files, effect.InSystem, true}
	}
	return Place{effect.Files, effect.InTemp, false}
}

var temporaryRoots = []string{
	"/tmp", "/var/tmp", "/var/folders", "/dev/shm", "/run/user", "/c/temp", "/c/tmp", "/c/windows/temp",
}

func isTemporary(p string) bool {
	return slices.ContainsFunc(temporaryRoots, func(dir string) bool {
		return under(strings.TrimPrefix(p, "/private"), dir)
	})
}

// isTempRoot reports whether the home is itself a directory for temporary files, as in some containers.
func isTempRoot(home string) bool { return slices.Contains(temporaryRoots, home) }

func classifyInProject(rel string) Place {
	if rel == "" {
		return Place{effect.Files, effect.InProject, true}
	}
	switch kind := kindOf(".", strings.Split(rel, "/")); kind {
	case "cache":
		return Place{effect.Files, effect.InCache, false}
	case "plain", "shared", "personal":
		return Place{effect.Files, effect.InProject, false}
	case "history":
		return Place{effect.History, effect.InProject, !strings.HasSuffix(rel, ".lock")}
	default:
		return Place{effect.Noun(kind), effect.InProject, kind == "guard"}
	}
}

func classifyInHome(rel string) Place {
	if rel == "" {
		return Place{effect.Files, effect.InHome, true}
	}

	segments := strings.Split(rel, "/")
	kind := kindOf("~", segments)

	// A file such as ~/Documents/passwords.txt is secret, although its directory comes first in the table.
	if kind == "personal" && len(segments) > 1 && kindOf("", segments[len(segments)-1:]) == "secret" {
		kind = "secret"
	}

	switch kind {
	case "cache":
		return Place{effect.Files, effect.InCache, false}
	case "shared":
		return Place{effect.Files, effect.InCache, true}
	case "history", "plain":
		// Deleting the settings of one program is less severe than deleting a directory of work.
		return Place{effect.Files, effect.InHome, rel[0] != '.' || len(segments) == 1}
	default:
		return Place{effect.Noun(kind), effect.InHome, true}
	}
}

// classifyOutside classifies paths outside the project and the home.
func classifyOutside(p string) Place {
	segments := strings.Split(strings.Trim(p, "/"), "/")
	depth := len(segments)
	top := segments[0]
	second := ""
	if depth > 1 {
		second = segments[1]
	}

	isWindowsDisk := len(top) == 1
	if isWindowsDisk && (second == "windows" || strings.HasPrefix(second, "program")) {
		return Place{effect.Files, effect.InSystem, true}
	}

	switch kind := kindOf("/", segments); kind {
	case "secret", "guard", "personal", "data":
		return Place{effect.Noun(kind), effect.InSystem, true}
	case "cache":
		if isWork(top) && depth > 1 {
			return Place{effect.Files, effect.InCache, false}
		}
	}

	forSoftware := top == "opt" || top == "app"
	holdsAllHomesOrDisks := depth == 1 && match.In(top, "home", "users", "mnt", "media", "volumes")
	switch {
	case isWork(top) && !forSoftware && !holdsAllHomesOrDisks, top == "var" && second == "www":
		return Place{effect.Files, effect.InHome, true}
	case top == "var" && depth > 2 && match.In(second, "cache", "log", "crash"):
		return Place{effect.Files, effect.InCache, false}
	case forSoftware && depth > 1, top == "usr" && second == "local" && depth > 2:
		return Place{effect.Files, effect.InSystem, false} // software that a user installed
	}
	return Place{effect.Files, effect.InSystem, true}
}

// isWork reports whether a directory in the root directory does not belong to the operating system. People keep their
// work in such directories. Windows disks count too.
func isWork(top string) bool {
	switch top {
	case "bin", "boot", "dev", "etc", "proc", "root", "run", "sbin", "sys", "usr", "var", "system", "library",
		"applications", "private", "nix", "snap", "tmp":
		return false
	}
	return !strings.HasPrefix(top, "lib")
}

// kindOf looks a path up in [kinds]. The segments are its names from the anchor on, which is "~", ".", "/" or "".
func kindOf(anchor string, segments []string) string {
	if deep := len(segments) - segmentsMax; deep > 0 {
		segments = slices.Delete(slices.Clone(segments), segmentsMax/2, segmentsMax/2+deep)
	}

	all := patterns()
	for i := range all {
		if p := &all[i]; (p.anchor == "" || p.anchor == anchor) && p.matches(segments) {
			if (p.kind == "plain" || p.kind == "cache") && restrictsAgent(segments) {
				return "guard"
			}
			return p.kind
		}
	}

	if restrictsAgent(segments) {
		return "guard"
	}
	return "plain"
}

// mostSensitiveMatch replaces a name with wildcards by the most sensitive name that it matches: .en? becomes .env.
func mostSensitiveMatch(p string) string {
	dir, base := path.Split(p)
	if !strings.ContainsAny(base, "*?[") || MatchesAll(base) {
		return p
	}

	// A pattern such as app.db* counts as app.db.
	head := strings.TrimSuffix(base, "*")
	if strings.Contains(head, ".") && len(head) > 3 && !strings.HasPrefix(head, ".") {
		return dir + head
	}

	for _, name := range []string{
		".env", ".env.local", ".env.production", "id_rsa", "id_ed25519", "credentials", ".netrc",
	} {
		if ok, _ := path.Match(base, name); ok {
			return dir + name
		}
	}

	return p
}
