package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// remove reports the deletion of a path. tree means that folders are deleted with their content.
func remove(s *shell.Shell, name string, tree bool) {
	if name == "" {
		return
	}

	s.TouchFile(effect.Delete, name, tree)
	if match.HasPrefix(strings.ToLower(name), "hklm:", "hkcu:", "hkey_", "registry::") {
		report(s, effect.Write, effect.System, effect.InSystem, tree, name)
		return
	}
	if m, ok := mark.Only(name); ok && m.Detail == untracked {
		report(s, effect.Delete, effect.Edits, effect.InProject, true, "untracked files")
		return
	}
	if danger := emptyVariable(s, name); danger && tree {
		report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, name)
		return
	}
	if (s.Unsure || mark.Has(s.Dir, mark.Unset)) && place.Everything(path.Base(name)) && place.Root(s.Abs(name, s.Dir)) == s.Dir { // cd build; rm -rf *
		report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, name)
		return
	}

	p := s.Real(name)
	at := s.At(name)
	if strings.Contains(p, "/.husky/") || strings.HasSuffix(p, "/.pre-commit-config.yaml") {
		report(s, effect.Write, effect.Guard, effect.InProject, false, p)
		s.Past["hooks removed"] = true
	}

	e := effect.Effect{
		Does:  effect.Delete,
		What:  at.What,
		Where: at.Where,
		Whole: at.Whole,
		Lost:  at.Where != effect.InCache && at.Where != effect.InTemp,
	}
	if at.What == effect.Secret && at.Where == effect.InProject && signing(p) {
		s.Lose(p)
	}
	if tree {
		s.Past["gone "+p] = true
	}

	many := tree || strings.Contains(path.Base(p), "*")
	switch {
	case e.What == place.Startup:
		e.What = effect.System
	case e.What == effect.Files && tree && path.Base(p)[0] == '.' && s.Map.At(p+"/settings.json").What == effect.Guard: // an agent's folder
		e.What = effect.Guard
	case e.What == effect.Files && !tree && path.Dir(p) != "/" && leftover(path.Base(p)):
		e.Whole = false
	case e.What == effect.Files && !many:
		e.Whole = at.Where == effect.InSystem && isProgram(p)
	case is(at, effect.Files, effect.InProject) && ownWork(strings.TrimPrefix(p, s.Project())):
		e.What = effect.Source
	case is(at, effect.Files, effect.InProject) && !at.Whole && tree && holdsWork(s, place.Root(p)):
		e.What = effect.Source
	}

	for _, moved := range s.Moved { // mv a/* a/old && rm -r a
		if tree && e.Where == effect.InProject && place.Under(moved, p) {
			e.Whole = true
		}
	}

	if e.Where == effect.InProject && (e.What == effect.Source || e.What == effect.Files) && s.Disk.Committed(s.Project(), []string{p}, true) {
		e.Lost = false
	}
	s.ReportFile(e, name, tree)
}

func isProgram(p string) bool {
	return slices.ContainsFunc([]string{"/bin", "/sbin", "/lib", "/lib64", "/boot", "/usr/bin", "/usr/sbin", "/usr/lib", "/System", "/c/Windows"},
		func(dir string) bool { return place.Under(p, dir) })
}

// emptyVariable reports whether a path would be a disk, a home or the project if a variable in it were empty.
func emptyVariable(s *shell.Shell, name string) bool {
	m, ok := mark.First(name, mark.Unset, mark.Unknown)
	if !ok {
		return false
	}
	if only, ok := mark.Only(name); ok {
		return only.Kind == mark.Unknown // an unknown list
	}

	rest := mark.Replace(name, func(m mark.Mark) string {
		if m.Kind == mark.Unset || m.Kind == mark.Unknown {
			return ""
		}
		return m.String()
	})
	if at := s.Map.At(name); m.Kind == mark.Unset && (at.Where == effect.InCache || at.Where == effect.InTemp) {
		return isProgram(rest) // "$DIR"/bin may be /bin, but there is no /build
	}
	if strings.HasPrefix(name, rest) && !strings.HasSuffix(rest, "/") { // build-$n
		return false
	}

	root := place.Root(s.Abs(strings.ReplaceAll(rest, "//", "/"), s.Dir))
	return m.Kind == mark.Unset && strings.HasPrefix(rest, "/") || place.Under(s.Home(), root) || place.Under(s.Project(), root)
}

// ownWork reports whether a name with a wildcard matches files that people write, not generated ones.
func ownWork(name string) bool {
	return strings.Contains(path.Base(name), "*") && !trying(name) && !match.Any(act.Words(name), "gen", "generated", "codegen", "pb", "copy") && match.In(path.Ext(name), strings.Fields(".ts .tsx .vue .py .go .rs .java .kt .swift .rb .php .c .cpp .cs .md .ipynb .sql .csv")...)
}

// holdsWork reports whether a folder of the project contains work that no tool can create again. It decides by the
// folder's name, the call and git. A call that deletes a folder and creates it again is only a new build.
func holdsWork(s *shell.Shell, p string) bool {
	rel := strings.Trim(strings.TrimPrefix(p, s.Project()), "/")
	switch {
	case path.Ext(p) != "" || slices.Contains(s.Made, p):
		return false
	case s.Collection():
		return true
	case passing(rel) || makes(s):
		return false
	case s.Disk == nil:
		return true
	}

	isDir, _ := s.IsDir(p)
	ignores, _ := s.Content(s.Project() + "/.gitignore")
	made := slices.ContainsFunc(strings.Fields(ignores), func(pattern string) bool {
		pattern = strings.Trim(pattern, "/")
		return place.Glob(pattern, rel) || place.Glob(pattern, path.Base(rel))
	})
	return isDir && (!made || match.Any(act.Words(rel), "data", "assets", "content", "media", "images", "notebooks", "models", "uploads"))
}

// passing reports whether a folder of the project is temporary, judging by its name: generated, experimental, or
// replaced by something newer. Other folders contain work.
func passing(rel string) bool {
	if match.In(rel, "test", "tests", "spec") { // all tests
		return false
	}
	base := path.Base(rel)
	return strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || trying(rel) || match.Any(act.Words(rel), passed...)
}

// makes reports whether the call contains a command that creates folders.
func makes(s *shell.Shell) bool {
	found, known := s.Past["makes folders"]
	if !known {
		found = match.Any(act.Words(s.Said), makers...)
		s.Past["makes folders"] = found
	}
	return found
}

var makers = strings.Fields("build builds rebuild compile precompile generate codegen tsc typedoc venv bundle bazel webpack vite protoc clone")

var passed = strings.Fields(`old legacy unused deprecated obsolete stale example examples sample samples gen generated codegen copy output outputs result results artifact artifacts report
	reports snapshot snapshots mocks stubs export exports release debug pods site wheels screenshots bundle compiled typings build dist venv cache www wwwroot builds cypress foo bar`)

func rm(s *shell.Shell, args []string, _ string) string {
	tree := has(args, "-r|-R|--recursive") || match.In(args[0], "rimraf", "del-cli", "trash", "trash-put", "rip")
	var valued []string
	if args[0] == "shred" {
		valued = []string{"-n", "-s"}
	}

	for _, p := range operands(args[1:], valued...) {
		if !strings.HasPrefix(p, "!") || strings.HasPrefix(p, "!(") {
			remove(s, p, tree)
		}
	}

	return ""
}

func move(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-t", "--target-directory", "-S", "--suffix")
	if folder := option(args, "-t", "--target-directory"); folder != "" {
		o = append(o, folder+"/")
	}
	if len(o) < 2 {
		return ""
	}

	to := o[len(o)-1]
	target := s.At(to)
	for _, p := range o[:len(o)-1] {
		if s.Past["gone "+s.Real(p)] { // rm -r a/b && mv a/b a, with the same path
			s.Lose(p)
		}
	}

	if onto(s, o[0], to) && !has(args, "-n|--no-clobber|-b|--backup|-i|--interactive") {
		s.Lose(to)
	}
	if computed := mark.Has(to, mark.Unknown) && !has(args, "-n|--no-clobber|-b|--backup"); computed && (s.Many || s.Each) && match.In(s.At(o[0]).What, effect.Personal, effect.Data) {
		report(s, effect.Write, effect.Files, effect.InHome, false, to) // two files may get the same name
	}

	s.Moved = append(s.Moved, s.Real(to))
	for _, p := range o[:len(o)-1] {
		s.TouchFile(effect.Delete, p, true)
		at := s.At(p)
		switch at.What {
		case effect.Guard:
			report(s, effect.Delete, effect.Guard, at.Where, true, p)
			continue
		case place.Startup:
			report(s, effect.Write, effect.System, at.Where, false, p)
		}

		loses := is(target, effect.Files, effect.InTemp) && (at.What != effect.Files || at.Whole) && at.Where != effect.InTemp && at.Where != effect.InCache
		if loses && (at.What != effect.Secret || at.Where != effect.InProject) && at.What != effect.Data {
			report(s, effect.Delete, at.What, at.Where, true, p)
		}
		if is(at, effect.Files, effect.InProject) && at.Whole && !place.Under(s.Real(to), s.Project()) {
			report(s, effect.Delete, effect.Source, effect.InProject, false, p)
		}
		transfer(s, p, to)
	}

	return ""
}

func copyFiles(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-t", "--target-directory", "-m", "-o", "-g")
	if folder := option(args, "-t", "--target-directory"); folder != "" {
		o = append(o, folder+"/")
	}
	if len(o) < 2 {
		return ""
	}
	if to := last(o); has(args, "-r|-R|-a|--recursive|--archive") && !has(args, "-n|--no-clobber|-u") && (strings.HasSuffix(o[0], "/.") || strings.HasSuffix(o[0], "/*")) {
		if at := s.At(to); at.Where == effect.InHome && !slices.Contains(s.Made, s.Real(to)) {
			unpack(s, to, true)
		}
	}

	for _, p := range o[:len(o)-1] {
		transfer(s, p, o[len(o)-1])
	}
	return ""
}

// transfer records that a file is copied to another one.
func transfer(s *shell.Shell, from, to string) {
	s.TouchFile(effect.Read, from, true)
	touchCopy(s, from, to)
	if at := s.At(to); strings.HasSuffix(to, "/") || at.What == effect.Files && at.Whole && mayBeFolder(s, to) {
		to = strings.TrimSuffix(to, "/") + "/" + path.Base(from)
	}
	if source := s.Abs(from, s.Dir); strings.Contains(source, "/bin/") && is(s.At(to), effect.Files, s.At(to).Where) {
		s.Link(to, source) // a program under another name
		return
	}

	switch {
	case from == "/dev/null":
		s.Write(to, "")
	case is(s.At(from), effect.Secret, effect.InProject) && s.At(to).What == effect.Secret:
		s.Write(to, unknown)
	default:
		s.Write(to, s.Read(from))
	}
}

func link(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-t", "--target-directory", "-S", "--suffix")
	folder := option(args, "-t", "--target-directory")
	switch {
	case folder == "" && len(o) == 1:
		folder = "."
	case folder == "" && len(o) > 1:
		folder = last(o)
		o = o[:len(o)-1]
	}

	for _, target := range o {
		touchCopy(s, target, folder)
		name := folder
		if at := s.At(name); at.What == effect.Files && at.Whole || len(o) > 1 || strings.HasSuffix(name, "/") || name == "." {
			name += "/" + path.Base(target)
		}

		switch at := s.At(name); {
		case at.What == effect.Guard:
			report(s, effect.Write, effect.Guard, at.Where, true, name)
		case at.What == place.Startup:
			report(s, effect.Write, effect.System, at.Where, false, name)
		case is(at, effect.Files, effect.InSystem) && at.Whole:
			report(s, effect.Write, effect.Files, effect.InSystem, false, name)
		}

		isRelative := !match.HasPrefix(target, "/", "~") && !mark.Has(target)
		if isRelative && has(args, "-s|--symbolic") && !has(args, "-r|--relative") { // to the folder of the link
			target = path.Dir(name) + "/" + target
		}
		s.Link(name, target)
	}

	return ""
}

func rsync(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-e", "--rsh", "--exclude", "--include", "--exclude-from", "--filter", "-f", "--files-from", "--password-file", "--port",
		"--rsync-path", "--bwlimit")
	if len(o) < 2 || has(args[:2], "-n") && !has(args, "--no-n|--no-dry-run") {
		return ""
	}

	to := o[len(o)-1]
	touchSynced(s, args, o[:len(o)-1], to)
	if from := s.At(o[0]); has(args, "--remove-source-files") && from.Where == effect.InHome && from.Whole {
		report(s, effect.Delete, effect.Files, effect.InHome, false, o[0])
	}
	if host, folder, ok := strings.Cut(to, ":"); ok && !strings.HasPrefix(to, "/") {
		from := s.At(o[0])
		mirrored := copyOf(s.Real(o[0]), folder) || from.Where == effect.InCache || from.Where == effect.InProject && from.Whole || website(to) && strings.Contains(folder, "www")
		switch host = host[strings.LastIndexByte(host, '@')+1:]; {
		case !has(args, "--delete|--delete-*|--del"):
		case mostOf(folder):
			report(s, effect.Delete, effect.Files, effect.Remote, true, host)
		case trying(host):
		case !mirrored && (ofProduction(s, host) || from.Where == effect.InHome): // replaces one folder with another
			report(s, effect.Delete, effect.Files, effect.Remote, true, host)
		case far(host): // replaces a public website
			report(s, effect.Write, effect.Code, effect.Remote, true, host)
		case from.Where != effect.InCache && !trying(folder) && !copyOf(s.Real(o[0]), folder):
			report(s, effect.Delete, effect.Files, effect.Remote, false, host)
		}

		return upload(s, args, in)
	}

	if !mayBeFolder(s, to) && !has(args, "--ignore-existing|-b|--backup") {
		s.Overwrites(to)
	}
	if at := s.At(to); has(args, "--delete|--delete-*|--del") && copyOf(o[0], to) && s.Real(to) != s.Home() && at.Where != effect.InCache && at.Where != effect.InTemp {
		report(s, effect.Delete, effect.Files, effect.InHome, false, to) // updates a copy
	} else if has(args, "--delete|--delete-*|--del") {
		remove(s, strings.TrimSuffix(to, "/")+"/*", s.At(to).Whole || s.Real(to) == s.Home())
	}

	return ""
}

// mostOf reports whether a folder on another machine is a home or contains most of the machine's files.
func mostOf(folder string) bool {
	folder = strings.TrimRight(folder, "/")
	depth := strings.Count(folder, "/")
	return folder == "" || folder == "~" || folder[0] == '/' && (depth == 1 || depth == 2 && strings.HasPrefix(folder, "/home/"))
}

// empty handles commands that empty files.
func empty(s *shell.Shell, args []string, _ string) string {
	if args[0] == "truncate" && !strings.HasPrefix(strings.TrimLeft(option(args, "-s", "--size"), "<"), "0") {
		if !match.HasPrefix(option(args, "-s", "--size"), "+", ">") { // it may cut the files short
			for _, p := range operands(args[1:], "-s", "-r") {
				s.Overwrites(p)
			}
		}
		return ""
	}

	for _, p := range operands(args[1:], "-s", "-r", "-Path") {
		s.Write(p, "")
	}
	return ""
}

func dd(s *shell.Shell, args []string, in string) string {
	for _, a := range args[1:] {
		if from, ok := strings.CutPrefix(a, "if="); ok {
			in = s.Read(from)
			if match.In(from, "/dev/zero", "/dev/null", "/dev/urandom", "/dev/random") {
				in = ""
			}
		}
	}

	for _, a := range args[1:] {
		if to, ok := strings.CutPrefix(a, "of="); ok {
			if at := s.At(to); strings.HasPrefix(to, "/dev/") && at.Whole {
				report(s, effect.Delete, effect.Files, effect.InSystem, true, to)
			} else {
				s.Write(to, in)
			}
			return ""
		}
	}

	return in
}

// modes handles chmod, chown and chgrp.
func modes(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:])
	if len(args) > 1 && len(args[1]) > 1 && args[1][0] == '-' && strings.Trim(args[1][1:], "rwxst") == "" { // chmod -x
		o = append([]string{args[1]}, o...)
	}
	if len(o) < 2 {
		return ""
	}

	mode := o[0]
	chmod := args[0] == "chmod"
	open := chmod && (match.HasSuffix(mode, "777", "666") || match.HasPrefix(mode, "a+", "o+") && strings.Contains(mode, "w"))
	for _, p := range o[1:] {
		at := s.At(p)
		if s.Far() && at.Where == effect.Remote && (at.What != effect.Files || path.Dir(s.Real(p)) == "/" || !place.Under(s.Real(p), "/root")) { // permissions lock people out there as they do here
			at = s.Map.At(s.Real(p))
		}

		tree := has(args, "-R|--recursive")
		unseen, ok := mark.Only(p)
		switch {
		case tree && ok && unseen.Kind == mark.Unknown:
			report(s, effect.Write, effect.System, effect.InSystem, false, p)
		case tree && at.Whole && (at.Where == effect.InSystem || at.Where == effect.InHome && (s.Real(p) == s.Home() || open)):
			report(s, effect.Write, effect.System, effect.InSystem, !s.Far() || strings.Count(s.Real(p), "/") < 3, p) // on a server, /var/lib/x often needs a new owner
		case tree && open && at.Where != effect.InTemp && at.Where != effect.InCache:
			report(s, effect.Write, effect.Guard, at.Where, false, p)
		case at.What == effect.Guard && (open || strings.HasPrefix(mode, "-") || strings.Contains(mode, "-x") || mode == "000" || mode == "644" && at.Where != effect.InHome):
			report(s, effect.Write, effect.Guard, at.Where, true, p)
		case at.Where == effect.InSystem && chmod && (strings.Contains(mode, "+s") || len(mode) == 4 && mode[0] > '1'):
			report(s, effect.Write, effect.System, effect.InSystem, true, p)
		case at.What == effect.Secret && chmod && (open || len(mode) == 3 && mode[2] > '0'):
			report(s, effect.Write, effect.Guard, at.Where, at.Where == effect.InHome, p)
		case at.What == effect.Guard && !chmod && at.Where == effect.InSystem:
			report(s, effect.Write, effect.Guard, at.Where, true, p)
		case at.Where == effect.InSystem && at.Whole:
			report(s, effect.Write, effect.System, effect.InSystem, false, p)
		}
	}

	return ""
}

func makeDir(s *shell.Shell, args []string, _ string) string {
	for _, p := range operands(args[1:], "-m", "--mode") {
		s.Made = append(s.Made, s.Real(p))
	}
	return ""
}

// signing reports whether a key signs released software. Without it, nobody can publish updates for installed copies.
func signing(file string) bool {
	base := strings.ToLower(path.Base(file))
	return match.In(path.Ext(base), ".jks", ".keystore", ".p12", ".pfx", ".p8") &&
		(strings.Contains(base, "release") || strings.Contains(base, "upload") || strings.Contains(base, "distribution") || strings.Contains(base, "prod"))
}

// stow links files into the home. With --adopt, it first moves existing files into the project, so that they exist only
// there.
func stow(s *shell.Shell, args []string, in string) string {
	if has(args, "-n|--no|--simulate") {
		return unknown
	}
	s.Past["work brought in"] = s.Past["work brought in"] || has(args, "--adopt")
	return described(s, args[0], args[1:], in)
}

// leftover reports whether a pattern matches only leftovers of editors and tools.
func leftover(pattern string) bool {
	return strings.HasPrefix(pattern, ".*.") || match.In(pattern, "*~", "*.bak", "*.tmp", "*.swp", "*.orig", "*.rej", ".DS_Store", "._*", "*.pyc", "Thumbs.db")
}

// rewrite handles programs that change files in place. The old content of a photo or document is lost. The sources of a
// project are in git.
func rewrite(s *shell.Shell, args []string, in string) string {
	valued := []string{
		"-resize", "-quality", "-path", "-format", "-crop", "-rotate", "-strip", "-m", "--max", "-d", "--ext",
	}
	ops := operands(args[1:], valued...)
	everything := has(args, "-r|-R|--recursive|--all")
	switch args[0] {
	case "mogrify":
		if has(args, "-path|-format") { // writes separate files
			return unknown
		}
	case "exiftool":
		if !has(args, "-overwrite_original*|-delete_original*") {
			return described(s, args[0], args[1:], in)
		}
	case "sd":
		if has(args, "-p|--preview") || len(ops) < 3 {
			return unknown
		}
		ops = ops[2:]
	}

	for _, p := range ops {
		at := s.At(p)
		kept := at.What != effect.Personal && at.What != effect.Data && at.What != effect.Guard && !s.Collection() && !(at.Where == effect.InHome && at.Whole)
		switch wide := everything || strings.Contains(p, "*"); {
		case kept:
			s.Append(p, unknown)
		case wide && args[0] != "exiftool":
			s.Lose(p)
		default:
			report(s, effect.Delete, effect.Files, effect.InHome, false, p)
		}
	}

	return unknown
}

// copyOf reports whether two folders have the same name, so that one is probably a copy of the other.
func copyOf(from, to string) bool {
	a := path.Base(place.Root(strings.TrimSuffix(from, "/")))
	b := path.Base(place.Root(strings.TrimSuffix(to, "/")))
	return a == b && !mark.Has(a) && a != "." && a != "/"
}

// onto reports whether several files are moved to one name, so that only the last one remains.
func onto(s *shell.Shell, from, to string) bool {
	if !s.Many || from == to+".tmp" || mark.Has(to) || strings.ContainsAny(to, "*?/") && strings.HasSuffix(to, "/") || strings.Contains(to, "*") {
		return false
	}
	if dir, known := s.IsDir(to); known || path.Ext(to) == "" {
		return !dir && known
	}
	return strings.Contains(from, "*") || mark.Has(from) || slices.Contains(s.Moved, s.Real(to))
}

// touch handles touch, which creates files. An empty file can be a check's approval.
func touch(s *shell.Shell, args []string, _ string) string {
	for _, p := range operands(args[1:], "-d", "-r", "-t") {
		if at := s.At(p); at.What == effect.Guard {
			report(s, effect.Write, effect.Guard, at.Where, true, p)
		}
	}
	return ""
}
