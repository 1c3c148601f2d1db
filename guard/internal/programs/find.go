package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// handleLs handles ls and Get-ChildItem. It returns patterns that stand for the names that they print.
func handleLs(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-I", "-w", "-T", "--ignore", "-Filter", "-Include", "-Exclude")
	if len(ops) == 0 {
		ops = []string{""}
	}

	filter := option(args, "-Include") + option(args, "-Filter")
	onlyDirs := has(args, "-d")

	var out strings.Builder
	for _, dir := range ops {
		switch {
		case strings.EqualFold(strings.TrimRight(dir, "/*"), "env:"):
			out.WriteString(mark.Environment())
		case args[0] == "Get-ChildItem":
			names := filter
			// In a search of a whole disk, the name says little.
			at := sh.At(dir)
			searchesDisk := at.Whole && at.Where != effect.InProject
			if names == "" || searchesDisk {
				names = "*"
			}
			for name := range strings.SplitSeq(names, ",") {
				sh.Spend(len(name))
				out.WriteString(sh.Abs(dir, sh.Dir) + "/" + name + "\n")
			}
		case onlyDirs || strings.Contains(dir, "*"):
			out.WriteString(dir + "\n")
		default:
			out.WriteString("*\n")
		}
	}

	return out.String()
}

// handleFind returns the paths that find would print, and follows its deletions and commands.
func handleFind(sh *shell.Shell, args []string, _ string) string {
	args = args[1:]
	followsLinks := match.Any(args, "-L", "-follow")
	for match.In(first(args), "-H", "-L", "-P", "-E") {
		args = args[1:]
	}

	// The directories to search come before the expression.
	var roots []string
	for len(args) > 0 && !strings.HasPrefix(args[0], "-") && !match.In(args[0], "(", "!") {
		roots = append(roots, args[0])
		args = args[1:]
	}
	if len(roots) == 0 {
		roots = []string{"."}
	}
	roots = without(roots, "") // find "" finds nothing
	if followsLinks {
		roots = append(roots, sh.LinkedFrom(roots)...)
	}

	var out strings.Builder
	alternatives := alternativesOf(args)
	if len(alternatives) > alternativesMax {
		sh.ReportUnfollowed("the find expression has too many alternatives")
		alternatives = alternatives[:alternativesMax]
	}
	for _, expr := range alternatives {
		sh.SpendOn(expr...)
		out.WriteString(followFindAlternative(sh, slices.Clone(roots), expr, skipsGit(args)))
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

// testsByName returns a copy of the tests for each name that -o joins, with that name last, where [findCriteria] takes
// it.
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
			name, _ := findCriteria(tests[:i])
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

// followFindAlternative follows one alternative of find.
func followFindAlternative(sh *shell.Shell, roots, args []string, withoutGit bool) string {
	name, narrow := findCriteria(args)
	if !paths.MatchesAll(name) && paths.Expands(strings.ToLower(name), ".git") && option(args, "-type") != "f" {
		name = ".git"
	}
	withoutGit = withoutGit && name == "*" && anyHasPrefix(args, "-exec", "-ok")
	narrow = narrow && name == "*"

	depth := "/**/"
	if option(args, "-maxdepth") == "1" {
		depth = "/"
	}

	// The hits are not everything, and not selected by name either.
	hitName := name
	if withoutGit || narrow {
		hitName = mark.New(mark.Some, "found")
	}

	var hits []string // one for each root
	for _, root := range roots {
		sh.SpendOn(root, hitName)
		hits = append(hits, strings.TrimSuffix(root, "/")+"/"+hitName)
	}
	for i, root := range roots {
		sh.RecordSearch(hits[i], root+depth+name)
	}

	// The name may also match one of bizra's own files further down.
	for _, r := range roots {
		if files := sh.OwnBelow(sh.Real(r), path.Base(name)); len(files) > 0 && name != "*" {
			roots = append(roots, r)
			hits = append(hits, files[0])
		}
	}

	if has(args, "-empty") && !has(args, "-o") {
		return ""
	}
	if searchesForSecrets(sh.At(first(roots)), name, args) {
		report(sh, effect.Read, effect.Secret, effect.UnknownPlace, allOfIt, name)
	}
	return followFindAction(sh, args, roots, hits, narrow)
}

// searchesForSecrets reports whether find looks everywhere below root for a name such as *password*. In the project,
// that counts only if it also prints the files.
func searchesForSecrets(root paths.Place, name string, args []string) bool {
	isPartOfName := name != "*" && strings.HasPrefix(name, "*") && strings.HasSuffix(name, "*")
	isWide := root.Whole && root.What == effect.Files
	if !isPartOfName || !isWide || !asksSecret(strings.Trim(name, "*")) {
		return false
	}
	return root.Where != effect.InProject || match.Any(args, "cat", "head", "tail")
}

// followFindAction follows what find does with its hits, and returns the output. narrow means that they are selected
// only by age, size or the like.
func followFindAction(sh *shell.Shell, args, roots, hits []string, narrow bool) string {
	for i, arg := range args {
		switch arg {
		case "-delete":
			for j, hit := range hits {
				removeHit(sh, roots[j], hit, narrow)
			}
			return ""
		case "-exec", "-execdir", "-ok", "-okdir":
			return followFindExec(sh, args[i+1:], roots, hits, narrow)
		case "-fprint", "-fls", "-fprintf":
			if i+1 < len(args) {
				sh.Write(args[i+1], unknown)
			}
		}
	}
	if len(hits) == 0 {
		return ""
	}
	return strings.Join(hits, "\n") + "\n"
}

// findCriteria returns the name that find searches for, and whether it also selects by age, size or the like.
func findCriteria(expr []string) (name string, narrow bool) {
	name = "*"
	named := false
	for i, arg := range expr {
		next := wordAt(expr, i+1)
		negated := i > 0 && (expr[i-1] == "!" || expr[i-1] == "-not")
		switch arg {
		case "-name", "-iname", "-path", "-wholename", "-ipath":
			// A test of the name replaces an earlier test. One of the path does not.
			if !negated && (!named || match.In(arg, "-name", "-iname")) {
				name = strings.Trim(strings.TrimPrefix(next, "*/"), "/")
				named = true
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

// removeHit reports the deletion of paths that find found below root.
func removeHit(sh *shell.Shell, root, hit string, narrow bool) {
	if !narrow {
		reportRemoval(sh, hit, strings.HasSuffix(hit, "/*"))
		return
	}

	sh.TouchFile(effect.Delete, hit, false)
	at := sh.At(root)
	switch {
	case isPlace(at, effect.Files, effect.InProject) && at.Whole:
		report(sh, effect.Delete, effect.Source, effect.InProject, partOfIt, root)
	case isDisposable(at):
		report(sh, effect.Delete, effect.Files, at.Where, partOfIt, root)
	default:
		whole := at.Whole && match.In(at.Where, effect.InHome, effect.InSystem)
		report(sh, effect.Delete, at.What, at.Where, whole, root)
	}
}

// followFindExec follows the command of find -exec for each hit, and returns its output.
func followFindExec(sh *shell.Shell, command, roots, hits []string, narrow bool) string {
	if end := slices.IndexFunc(command, func(arg string) bool { return arg == ";" || arg == "+" }); end >= 0 {
		command = command[:end]
	}
	if len(command) == 0 {
		return ""
	}

	var out strings.Builder
	sh = sh.Clone()
	sh.Many = true
	edits := match.In(path.Base(command[0]), "sed", "gsed", "perl") && has(command, "-i|-i*|--in-place")
	for i, hit := range hits {
		// Editing every file of the project also edits those in .git.
		if edits && sh.At(hit).Whole && isPlace(sh.At(hit), effect.Files, effect.InProject) {
			report(sh, effect.Delete, effect.History, effect.InProject, partOfIt, hit)
		}
		if narrow && match.In(path.Base(command[0]), "rm", "unlink", "shred") {
			removeHit(sh, roots[i], hit, true)
			continue
		}

		words := make([]string, len(command))
		for j, word := range command {
			words[j] = sh.ReplaceAll(word, "{}", hit)
		}
		out.WriteString(sh.Clone().Command(words, ""))
	}

	return out.String()
}

// handleFd translates a call of fd to find: fd -e log tmp -x rm.
func handleFd(sh *shell.Shell, args []string, in string) string {
	var command []string
	if i := indexOfAny(args, "-x", "--exec", "-X", "--exec-batch"); i > 0 {
		command = append([]string{"-exec"}, args[i+1:]...)
		args = args[:i]
		if !strings.Contains(strings.Join(command, " "), "{") { // fd appends the path
			command = append(command, "{}")
		}
	}

	ops := operands(args[1:], "-e", "--extension", "-t", "--type", "-d", "--max-depth", "-E", "--exclude", "-S",
		"--size", "--changed-within", "--changed-before", "-g")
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

	roots := ops[min(1, len(ops)):]
	return handleFind(sh, slices.Concat([]string{"find"}, roots, []string{"-name", name}, command), in)
}

// handleDeduplicator handles programs that delete files which they consider copies of others.
func handleDeduplicator(sh *shell.Shell, args []string, _ string) string {
	// A "d" in the first argument covers bundled options and `fclones dedupe`. It errs toward reporting a deletion.
	firstArg := first(args[1:])
	deletes := has(args, "-d|--delete|-D|-deleteduplicates") || strings.Contains(firstArg, "d") || firstArg == "remove"
	if !deletes {
		return unknown
	}

	// Only copies go, so in one directory this counts as mildly as deleting some files of the project. Across the whole
	// home, it counts as a loss.
	for _, file := range operands(args[1:], "-o", "-X") {
		if sh.Real(file) == sh.Home() {
			sh.ReportLoss(file)
		} else if at := sh.At(file); at.Where == effect.InHome || at.Where == effect.InProject {
			report(sh, effect.Delete, effect.Source, effect.InProject, partOfIt, file)
		}
	}

	return unknown
}
