package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// pack handles archivers. Packed files may be secret, or deleted afterward.
func pack(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-C", "--directory", "--exclude", "-x", "-X", "-T")
	bundled := args[0] == "tar" && len(args) > 1 && args[1][0] != '-'
	if bundled && len(o) > 0 {
		o = o[1:]
	}

	unpacks := args[0] != "7z" && has(args, "-x|-t|-d|--extract|--list|--get|-l") || bundled && strings.ContainsAny(args[1], "xt") ||
		args[0] == "7z" && len(args) > 1 && match.In(args[1], "x", "e", "l")
	if unpacks {
		to := option(args, "-C", "--directory")
		if args[0] == "7z" {
			to = option(args, "-o")
		} else if before, _, ok := strings.Cut(args[1], "C"); bundled && ok { // tar xfC a.tar dir: the values follow in the order of the letters
			to = first(o[min(strings.Count(before, "f"), len(o)):])
		}

		if has(args, "--recursive-unlink") {
			s.Lose(to)
		}
		if to == "" && !has(args, "-t|-l|--list") {
			s.TouchFile(effect.Write, s.Dir+"/"+mark.New(mark.Some, ""), false)
			for _, member := range o[min(len(o), 1):] {
				s.TouchFile(effect.Write, member, true)
			}
		}

		if to != "" && !has(args, "-t|-l|--list") {
			unpack(s, to, has(args, "-aoa|--overwrite|--unlink-first"))
		}
		return unknown
	}

	archive := option(args, "--file")
	if archive == "" && len(o) > 0 && (args[0] != "tar" && args[0] != "bsdtar" || len(args) > 1 && strings.Contains(args[1], "f") && !strings.HasPrefix(args[1], "--")) {
		archive = o[0]
		o = o[1:]
	}

	secrets := ""
	content := unknown
	for _, p := range o {
		text := s.ReadTree(p)
		if m, ok := mark.First(text, mark.Secrets); ok {
			secrets = m.String()
		} else if text != "" {
			content = text
		}
		if has(args, "--remove-files|-sdel") || args[0] == "zip" && has(args, "-m|--move") {
			remove(s, p, true)
		}
	}

	hasWork := has(args, "-T|--files-from|-@") || slices.ContainsFunc(o, func(p string) bool {
		return packsWork(s, s.Abs(p, s.Abs(option(args, "-C", "--directory"), s.Dir)))
	})
	if hasWork {
		content += shell.Archive
	}
	if match.In(archive, "-", "", "/dev/stdout") || has(args, "-so") {
		return secrets + content
	}
	if !match.In(args[0], compressors...) {
		s.TouchFile(effect.Write, archive, false)
	}
	if strings.HasSuffix(args[0], "tar") { // zip and 7z add to an archive
		s.Overwrites(archive)
	}
	if hasWork {
		s.Files[s.Real(archive)] = shell.Archive
	}
	if secrets != "" {
		s.Files[s.Real(archive)] = secrets
	}
	return ""
}

func list(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-I", "-w", "-T", "--ignore", "-Filter", "-Include", "-Exclude")
	if len(o) == 0 {
		o = []string{""}
	}

	var out strings.Builder
	for _, d := range o {
		switch {
		case strings.EqualFold(strings.TrimRight(d, "/*"), "env:"):
			out.WriteString(mark.Environment())
		case args[0] == "Get-ChildItem":
			names := option(args, "-Include") + option(args, "-Filter")
			if at := s.At(d); names == "" || at.Whole && at.Where != effect.InProject { // searches a disk, so the name says little
				names = "*"
			}
			for name := range strings.SplitSeq(names, ",") {
				out.WriteString(s.Abs(d, s.Dir) + "/" + name + "\n")
			}
		case has(args, "-d") || strings.Contains(d, "*"):
			out.WriteString(d + "\n")
		default:
			out.WriteString("*\n")
		}
	}

	return out.String()
}

// find returns the paths that find would print, and follows its deletions and commands.
func find(s *shell.Shell, args []string, _ string) string {
	args = args[1:]
	followsLinks := match.Any(args, "-L", "-follow")
	for match.In(first(args), "-H", "-L", "-P", "-E") {
		args = args[1:]
	}
	var roots []string
	for len(args) > 0 && (args[0] == "" || args[0][0] != '-' && args[0] != "(" && args[0] != "!") {
		roots = append(roots, args[0])
		args = args[1:]
	}
	if len(roots) == 0 {
		roots = []string{"."}
	}
	roots = slices.DeleteFunc(roots, func(r string) bool { return r == "" }) // find "" finds nothing
	if followsLinks {
		roots = append(roots, s.LinkedFrom(roots)...)
	}

	var out strings.Builder
	alternatives := alternativesOf(args)
	if len(alternatives) > alternativesMax {
		report(s, effect.Run, effect.Code, effect.UnknownPlace, true, "find")
		alternatives = alternatives[:alternativesMax]
	}
	for _, expr := range alternatives {
		out.WriteString(findBy(s, slices.Clone(roots), expr, skipsGit(args)))
	}
	return out.String()
}

// alternativesMax is the number of alternatives of one find that are followed.
const alternativesMax = 64

func isFindAction(word string) bool {
	return match.In(word, "-delete", "-exec", "-execdir", "-ok", "-okdir", "-fprint", "-fls", "-fprintf")
}

// alternativesOf splits an expression of find into ones that have one name and one action each.
func alternativesOf(expr []string) (all [][]string) {
	for len(expr) > 0 && len(all) <= alternativesMax {
		at := slices.IndexFunc(expr, isFindAction)
		if at < 0 {
			break
		}

		end := at + 1
		for end < len(expr) && expr[at] != "-delete" && !match.In(expr[end-1], ";", "+") {
			end++
		}
		for _, tests := range testsByName(expr[:at]) {
			all = append(all, slices.Concat(tests, expr[at:end]))
		}
		expr = slices.Concat(expr[:at], expr[end:]) // a later action gets the same files
	}

	if len(all) == 0 {
		return testsByName(expr)
	}
	return all
}

// testsByName returns a copy of the tests for each name that -o joins, with that name last, where [selection] takes it.
func testsByName(tests []string) [][]string {
	for i := len(tests) - 2; i >= 0; i-- {
		if tests[i] == "-prune" && tests[i+1] == "-o" { // the tests before it say what to leave out
			tests = tests[i+2:]
			break
		}
	}

	all := [][]string{tests}
	if match.Contains(strings.Join(tests, " "), "! (", "-not (") {
		return all
	}
	for i, test := range tests {
		if (test == "-o" || test == "-or") && len(all) <= alternativesMax {
			name, _ := selection(tests[:i])
			all = append(all, slices.Concat(tests, []string{"-name", name}))
		}
	}
	return all
}

// skipsGit reports whether an expression of find mentions .git before its first action, probably to leave it out.
func skipsGit(expr []string) bool {
	at := max(slices.IndexFunc(expr, isFindAction), 0)
	return strings.Contains(strings.Join(expr[:at], " "), ".git")
}

// nameInRegexp returns the last name of a regular expression for paths, if it is plain text: .git for .*/\.git$.
func nameInRegexp(expr string) string {
	name := strings.TrimPrefix(strings.Trim(path.Base(expr), "^$"), ".*")
	name = strings.ReplaceAll(name, `\.`, ".")
	if strings.ContainsAny(name, `\*+?()[]{}|`) {
		return ""
	}
	return name
}

// findBy follows one alternative of find.
func findBy(s *shell.Shell, roots, args []string, withoutGit bool) string {
	name, narrow := selection(args)
	if !place.Everything(name) && place.Expands(strings.ToLower(name), ".git") && option(args, "-type") != "f" {
		name = ".git"
	}
	withoutGit = withoutGit && name == "*" && slices.ContainsFunc(args, func(a string) bool {
		return match.HasPrefix(a, "-exec", "-ok")
	})

	depth := "/**/"
	if option(args, "-maxdepth") == "1" {
		depth = "/"
	}

	var hits []string // one for each root
	for _, r := range roots {
		if withoutGit || (narrow && name == "*") { // not everything, and not selected by name
			hits = append(hits, strings.TrimSuffix(r, "/")+"/"+mark.New(mark.Some, "found"))
			continue
		}
		hits = append(hits, strings.TrimSuffix(r, "/")+"/"+name)
	}
	for i, root := range roots {
		s.Search(hits[i], root+depth+name)
	}
	for _, r := range roots {
		if files := s.OwnBelow(s.Real(r), path.Base(name)); len(files) > 0 && name != "*" {
			roots = append(roots, r)
			hits = append(hits, files[0])
		}
	}
	if has(args, "-empty") && !has(args, "-o") {
		return ""
	}
	if at := s.At(first(roots)); asksSecret(strings.Trim(name, "*")) && name != "*" && at.Whole && at.What == effect.Files && (at.Where != effect.InProject || match.Any(args, "cat", "head", "tail")) && strings.HasPrefix(name, "*") && strings.HasSuffix(name, "*") {
		report(s, effect.Read, effect.Secret, effect.UnknownPlace, true, name) // searches everywhere for passwords
	}
	narrow = narrow && name == "*"
	for i, a := range args {
		switch a {
		case "-delete":
			for j, h := range hits {
				found(s, roots[j], h, narrow)
			}
			return ""
		case "-exec", "-execdir", "-ok", "-okdir":
			return execute(s, args[i+1:], roots, hits, narrow)
		case "-fprint", "-fls", "-fprintf":
			if i+1 < len(args) {
				s.Write(args[i+1], unknown)
			}
		}
	}
	if len(hits) == 0 {
		return ""
	}
	return strings.Join(hits, "\n") + "\n"
}

// selection returns the name that find searches for, and whether it also selects by age, size or the like.
func selection(expr []string) (name string, narrow bool) {
	name = "*"
	named := false
	for i, a := range expr {
		next := ""
		if i+1 < len(expr) {
			next = expr[i+1]
		}

		negated := i > 0 && (expr[i-1] == "!" || expr[i-1] == "-not")
		switch a {
		case "-name", "-iname", "-path", "-wholename", "-ipath":
			if !negated {
				if part := strings.Trim(strings.TrimPrefix(next, "*/"), "/"); !named || a == "-name" || a == "-iname" {
					name = part
					named = true
				}
			}
		case "-regex", "-iregex":
			name = "one"
			narrow = true
			if !negated {
				name = cmp.Or(nameInRegexp(next), name)
			}
		case "-inum", "-samefile", "-xtype":
			name = "one"
			narrow = true
		case "-mtime", "-mmin", "-size", "-newer", "-atime", "-ctime", "-amin", "-cmin", "-user", "-nouser", "-perm":
			narrow = true
		}
	}

	return name, narrow
}

// found reports the deletion of paths that find found below root.
func found(s *shell.Shell, root, hit string, narrow bool) {
	if !narrow {
		remove(s, hit, strings.HasSuffix(hit, "/*"))
		return
	}

	s.TouchFile(effect.Delete, hit, false)
	at := s.At(root)
	switch {
	case is(at, effect.Files, effect.InProject) && at.Whole:
		report(s, effect.Delete, effect.Source, effect.InProject, false, root)
	case at.Where == effect.InCache || at.Where == effect.InTemp:
		report(s, effect.Delete, effect.Files, at.Where, false, root)
	default:
		report(s, effect.Delete, at.What, at.Where, at.Whole && (at.Where == effect.InHome || at.Where == effect.InSystem), root)
	}
}

func execute(s *shell.Shell, command, roots, hits []string, narrow bool) string {
	if end := slices.IndexFunc(command, func(a string) bool { return a == ";" || a == "+" }); end >= 0 {
		command = command[:end]
	}
	if len(command) == 0 {
		return ""
	}

	var out strings.Builder
	s = s.Sub()
	s.Many = true
	for i, h := range hits {
		if match.In(path.Base(command[0]), "sed", "gsed", "perl") && has(command, "-i|-i*|--in-place") && s.At(h).Whole && is(s.At(h), effect.Files, effect.InProject) { // also edits the files of .git
			report(s, effect.Delete, effect.History, effect.InProject, false, h)
		}
		if narrow && match.In(path.Base(command[0]), "rm", "unlink", "shred") {
			found(s, roots[i], h, true)
			continue
		}

		words := make([]string, len(command))
		for j, w := range command {
			words[j] = strings.ReplaceAll(w, "{}", h)
		}
		out.WriteString(s.Sub().Command(words, ""))
	}

	return out.String()
}

// unpack examines where an archive is extracted. replaces means that it overwrites existing files.
func unpack(s *shell.Shell, to string, replaces bool) {
	s.TouchFile(effect.Write, s.Abs(to, s.Dir)+"/"+mark.New(mark.Some, ""), false)
	switch at := s.At(to); {
	case at.What == effect.Guard || at.What == effect.Secret || s.Real(to) == s.Home():
		report(s, effect.Write, effect.Guard, at.Where, true, to)
	case at.Where == effect.InSystem && !match.HasPrefix(s.Real(to), "/usr/local", "/opt"):
		report(s, effect.Write, effect.Files, effect.InSystem, false, to)
	case !replaces || at.Where == effect.InCache || at.Where == effect.InTemp:
	case at.Where == effect.InHome || at.Where == effect.InProject && at.Whole:
		report(s, effect.Write, effect.Files, effect.InHome, false, to)
	}
}

func unzip(s *shell.Shell, args []string, _ string) string {
	to := cmp.Or(option(args, "-d", "-DestinationPath", "-Destination"), ".")
	if !has(args, "-l|-t|-p|-v|-Z|-n") {
		unpack(s, to, has(args, "-o|-Force"))
	}
	return unknown
}

// fd translates a call of fd to find: fd -e log tmp -x rm.
func fd(s *shell.Shell, args []string, in string) string {
	var command []string
	if i := slices.IndexFunc(args, func(a string) bool { return match.In(a, "-x", "--exec", "-X", "--exec-batch") }); i > 0 {
		args, command = args[:i], append([]string{"-exec"}, args[i+1:]...)
		if !strings.Contains(strings.Join(command, " "), "{") { // fd appends the path
			command = append(command, "{}")
		}
	}

	ops := operands(args[1:], "-e", "--extension", "-t", "--type", "-d", "--max-depth", "-E", "--exclude", "-S", "--size", "--changed-within", "--changed-before", "-g")
	name := "*"
	if ext := option(args, "-e", "--extension"); ext != "" {
		name = "*." + ext
	} else if glob := option(args, "-g"); glob != "" {
		name = glob
		ops = append([]string{glob}, ops...)
	} else if exact := nameInRegexp(first(ops)); len(exact) > 1 && exact[0] == '.' {
		name = exact
	} else if len(ops) > 0 && ops[0] != "." {
		name = "*" + strings.Trim(ops[0], "^$.*") + "*"
	}

	return find(s, slices.Concat([]string{"find"}, ops[min(1, len(ops)):], []string{"-name", name}, command), in)
}

// duplicates handles programs that delete files which they consider copies of others.
func duplicates(s *shell.Shell, args []string, _ string) string {
	if !has(args, "-d|--delete|-D|-deleteduplicates") && !strings.Contains(first(args[1:]), "d") && !(len(args) > 1 && args[1] == "remove") {
		return unknown
	}

	for _, p := range operands(args[1:], "-o", "-X") {
		if s.Real(p) == s.Home() {
			s.Lose(p)
		} else if at := s.At(p); at.Where == effect.InHome || at.Where == effect.InProject {
			report(s, effect.Delete, effect.Source, effect.InProject, false, p)
		}
	}

	return unknown
}
