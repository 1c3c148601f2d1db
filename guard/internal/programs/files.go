package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// reportRemoval reports the deletion of a path. tree means that directories are deleted with their content.
func reportRemoval(sh *shell.Shell, name string, tree bool) {
	if name == "" {
		return
	}

	sh.TouchFile(effect.Delete, name, tree)
	if match.HasPrefix(strings.ToLower(name), "hklm:", "hkcu:", "hkey_", "registry::") {
		report(sh, effect.Write, effect.System, effect.InSystem, tree, name)
		return
	}
	if m, ok := mark.Only(name); ok && m.Detail == untracked {
		report(sh, effect.Delete, effect.Edits, effect.InProject, allOfIt, "untracked files")
		return
	}
	if (isUnsafeIfUnset(sh, name) && tree) || emptiesUnknownDir(sh, name) {
		report(sh, effect.Delete, effect.Files, effect.UnknownPlace, allOfIt, name)
		return
	}

	file := sh.Real(name)
	at := sh.At(name)
	if strings.Contains(file, "/.husky/") || strings.HasSuffix(file, "/.pre-commit-config.yaml") {
		report(sh, effect.Write, effect.Guard, effect.InProject, partOfIt, file)
		sh.Past["hooks removed"] = true
	}

	if at.What == effect.Secret && at.Where == effect.InProject && isSigningKey(file) {
		sh.ReportLoss(file)
	}
	if tree {
		sh.Past["gone "+file] = true
	}

	sh.ReportFile(deletionOf(sh, file, at, tree), name, tree)
}

// emptiesUnknownDir reports whether a pattern matches everything in a working directory that is uncertain. In
// "cd build; rm -rf *", the cd may have failed.
func emptiesUnknownDir(sh *shell.Shell, pattern string) bool {
	isUncertain := sh.DirUncertain || mark.Has(sh.Dir, mark.Unset)
	return isUncertain && paths.MatchesAll(path.Base(pattern)) && paths.Root(sh.Abs(pattern, sh.Dir)) == sh.Dir
}

// deletionOf returns the effect of deleting a resolved path.
func deletionOf(sh *shell.Shell, file string, at paths.Place, tree bool) effect.Effect {
	loss := effect.Effect{Does: effect.Delete, What: at.What, Where: at.Where, Whole: at.Whole, Lost: !isDisposable(at)}

	base := path.Base(file)
	switch {
	case at.What == paths.Startup:
		loss.What = effect.System
	case at.What != effect.Files:
		// Only ordinary files need a closer look.
	case tree && base[0] == '.' && sh.Map.At(file+"/settings.json").What == effect.Guard:
		// The directory of an agent CLI contains its settings.
		loss.What = effect.Guard
	case !tree && path.Dir(file) != "/" && matchesLeftovers(base):
		loss.Whole = false
	case !tree && !strings.Contains(base, "*"):
		// A single file is a grave loss only if the system needs it.
		loss.Whole = at.Where == effect.InSystem && isProgram(file)
	case at.Where == effect.InProject && matchesHandwritten(strings.TrimPrefix(file, sh.Project())),
		at.Where == effect.InProject && !at.Whole && tree && holdsWork(sh, paths.Root(file)):
		loss.What = effect.Source
	}
	if at.Where != effect.InProject {
		return loss
	}

	// Files that the call has moved into the directory are deleted with it: mv a/* a/old && rm -r a.
	isInside := func(moved string) bool { return paths.Under(moved, file) }
	sh.SpendOn(sh.Moved...)
	if tree && slices.ContainsFunc(sh.Moved, isInside) {
		loss.Whole = true
	}
	if match.In(loss.What, effect.Source, effect.Files) && sh.Disk.Committed(sh.Project(), []string{file}, true) {
		loss.Lost = false
	}
	return loss
}

// isDisposable reports whether a place has only cached or temporary files.
func isDisposable(at paths.Place) bool {
	return at.Where == effect.InCache || at.Where == effect.InTemp
}

var programDirs = lexicon.List("program-dirs")

func isProgram(file string) bool {
	return slices.ContainsFunc(programDirs, func(dir string) bool { return paths.Under(file, dir) })
}

// isUnsafeIfUnset reports whether a path would be a disk, a home or the project if a variable in it were empty.
func isUnsafeIfUnset(sh *shell.Shell, name string) bool {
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
	if m.Kind == mark.Unset && isDisposable(sh.Map.At(name)) {
		return isProgram(rest) // "$DIR"/bin may be /bin, but there is no /build
	}

	// A variable that only ends a name, as in build-$n, does not change the directory.
	if strings.HasPrefix(name, rest) && !strings.HasSuffix(rest, "/") {
		return false
	}

	root := paths.Root(sh.Abs(strings.ReplaceAll(rest, "//", "/"), sh.Dir))
	becomesAbsolute := m.Kind == mark.Unset && strings.HasPrefix(rest, "/")
	return becomesAbsolute || paths.Under(sh.Home(), root) || paths.Under(sh.Project(), root)
}

// matchesHandwritten reports whether a name with a wildcard matches files that people write, not generated ones.
func matchesHandwritten(name string) bool {
	if !strings.Contains(path.Base(name), "*") || hasTestName(name) {
		return false
	}
	isGenerated := match.Any(act.Words(name), "gen", "generated", "codegen", "pb", "copy")
	return !isGenerated && match.In(path.Ext(name), sourceExtensions...)
}

var sourceExtensions = lexicon.List("source-extensions")

var dataDirs = lexicon.List("data-dirs")

// holdsWork reports whether a directory of the project contains work that no tool can create again. It decides by the
// directory's name, the call and git. A call that deletes a directory and creates it again is only a new build.
func holdsWork(sh *shell.Shell, file string) bool {
	rel := strings.Trim(strings.TrimPrefix(file, sh.Project()), "/")
	switch {
	case path.Ext(file) != "" || slices.Contains(sh.Made, file):
		return false
	case sh.IsCollection():
		return true
	case isTransient(rel) || callMakesDirs(sh):
		return false
	case sh.Disk == nil:
		return true
	}

	isDir, _ := sh.IsDir(file)
	ignores, _ := sh.Content(sh.Project() + "/.gitignore")
	isIgnored := slices.ContainsFunc(strings.Fields(ignores), func(pattern string) bool {
		pattern = strings.Trim(pattern, "/")
		return paths.Glob(pattern, rel) || paths.Glob(pattern, path.Base(rel))
	})

	// What git ignores is usually generated, but people also keep their data out of git.
	hasData := match.Any(act.Words(rel), dataDirs...)
	return isDir && (!isIgnored || hasData)
}

// isTransient reports whether a directory of the project is temporary, based on its name: generated, experimental, or
// replaced by something newer. Other directories contain work.
func isTransient(rel string) bool {
	if match.In(rel, "test", "tests", "spec") { // all tests
		return false
	}
	base := path.Base(rel)
	return match.HasPrefix(base, ".", "_") || hasTestName(rel) || match.Any(act.Words(rel), transientWords...)
}

// callMakesDirs reports whether the call contains a command that creates directories.
func callMakesDirs(sh *shell.Shell) bool {
	found, known := sh.Past["makes directories"]
	if !known {
		sh.ChargeScan(sh.Text)
		found = match.Any(act.Words(sh.Text), makers...)
		sh.Past["makes directories"] = found
	}
	return found
}

var makers = lexicon.List("makers")

var transientWords = lexicon.List("transient-words")

func handleRm(sh *shell.Shell, args []string, _ string) string {
	tree := has(args, "-r|-R|--recursive") || match.In(args[0], "rimraf", "del-cli", "trash", "trash-put", "rip")
	var valued []string
	if args[0] == "shred" {
		valued = []string{"-n", "-s"}
	}

	for _, file := range operands(args[1:], valued...) {
		isExclusion := strings.HasPrefix(file, "!") && !strings.HasPrefix(file, "!(")
		if !isExclusion {
			reportRemoval(sh, file, tree)
		}
	}

	return ""
}

// handleMove handles mv, which can lose files both at the source and at the destination.
func handleMove(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-t", "--target-directory", "-S", "--suffix")
	if dir := option(args, "-t", "--target-directory"); dir != "" {
		ops = append(ops, dir+"/")
	}
	if len(ops) < 2 {
		return ""
	}

	sources := ops[:len(ops)-1]
	to := last(ops)
	target := sh.At(to)
	for _, file := range sources {
		// The call has deleted what it meant to keep: rm -r a/b && mv a/b a.
		if sh.Past["gone "+sh.Real(file)] {
			sh.ReportLoss(file)
		}
	}

	if movesOntoOneName(sh, ops[0], to) && !has(args, "-n|--no-clobber|-b|--backup|-i|--interactive") {
		sh.ReportLoss(to)
	}

	// If a loop computes the new names, two files may get the same one.
	mayCollide := (sh.Many || sh.Each) && mark.Has(to, mark.Unknown) && !has(args, "-n|--no-clobber|-b|--backup")
	if mayCollide && match.In(sh.At(ops[0]).What, effect.Personal, effect.Data) {
		report(sh, effect.Write, effect.Files, effect.InHome, partOfIt, to)
	}

	sh.Moved = append(sh.Moved, sh.Real(to))
	for _, from := range sources {
		if !has(args, keepsExisting) {
			reportCopiedOver(sh, from, to)
		}
		reportMove(sh, from, to, target)
	}
	return ""
}

// reportMove reports what is missing after one file or directory has been moved. target is the place of to.
func reportMove(sh *shell.Shell, from, to string, target paths.Place) {
	sh.TouchFile(effect.Delete, from, true)
	at := sh.At(from)
	switch at.What {
	case effect.Guard:
		report(sh, effect.Delete, effect.Guard, at.Where, allOfIt, from)
		return
	case paths.Startup:
		report(sh, effect.Write, effect.System, at.Where, partOfIt, from)
	}

	// Moving something valuable among the temporary files counts as deleting it.
	isValuable := (at.What != effect.Files || at.Whole) && !isDisposable(at)
	isExempt := isPlace(at, effect.Secret, effect.InProject) || at.What == effect.Data
	if isPlace(target, effect.Files, effect.InTemp) && isValuable && !isExempt {
		report(sh, effect.Delete, at.What, at.Where, allOfIt, from)
	}

	isWholeProject := isPlace(at, effect.Files, effect.InProject) && at.Whole
	if isWholeProject && !paths.Under(sh.Real(to), sh.Project()) {
		report(sh, effect.Delete, effect.Source, effect.InProject, partOfIt, from)
	}
	recordCopy(sh, from, to)
}

// keepsExisting lists the options with which cp, mv and rsync lose no file at the destination.
const keepsExisting = "-n|--no-clobber|-b|--backup|--ignore-existing"

func handleCopy(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-t", "--target-directory", "-m", "-o", "-g")
	if dir := option(args, "-t", "--target-directory"); dir != "" {
		ops = append(ops, dir+"/")
	}
	if len(ops) < 2 {
		return ""
	}

	// Copying the content of one directory over another is like extracting an archive there.
	to := last(ops)
	copiesContent := has(args, "-r|-R|-a|--recursive|--archive") && match.HasSuffix(ops[0], "/.", "/*")
	if copiesContent && !has(args, "-n|--no-clobber|-u") {
		if at := sh.At(to); at.Where == effect.InHome && !slices.Contains(sh.Made, sh.Real(to)) {
			examineExtraction(sh, to, true)
		}
	}

	for _, file := range ops[:len(ops)-1] {
		if !has(args, keepsExisting) {
			reportCopiedOver(sh, file, to)
		}
		recordCopy(sh, file, to)
	}
	return ""
}

// recordCopy records that a file is copied to another one.
func recordCopy(sh *shell.Shell, from, to string) {
	sh.TouchFile(effect.Read, from, true)
	touchCopy(sh, from, to)

	at := sh.At(to)
	intoDir := strings.HasSuffix(to, "/") || (at.What == effect.Files && at.Whole && mayBeDir(sh, to))
	if intoDir {
		to = strings.TrimSuffix(to, "/") + "/" + path.Base(from)
	}

	// A later command may run the copy of a program under its new name.
	source := sh.Abs(from, sh.Dir)
	if strings.Contains(source, "/bin/") && sh.At(to).What == effect.Files {
		sh.Link(to, source)
		return
	}

	switch {
	case from == "/dev/null":
		sh.Write(to, "")
	case isPlace(sh.At(from), effect.Secret, effect.InProject) && sh.At(to).What == effect.Secret:
		sh.Write(to, unknown)
	default:
		sh.Write(to, sh.Read(from))
	}
}

// handleLink handles ln. It reports a link in a sensitive place, and remembers each link for later commands.
func handleLink(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-t", "--target-directory", "-S", "--suffix")
	dir := option(args, "-t", "--target-directory")
	switch {
	case dir == "" && len(ops) == 1:
		dir = "."
	case dir == "" && len(ops) > 1:
		dir = last(ops)
		ops = ops[:len(ops)-1]
	}

	keepsTarget := has(args, "-s|--symbolic") && !has(args, "-r|--relative")
	for _, target := range ops {
		touchCopy(sh, target, dir)
		name := dir
		at := sh.At(dir)
		isKnownDir := at.What == effect.Files && at.Whole
		if isKnownDir || len(ops) > 1 || strings.HasSuffix(name, "/") || name == "." {
			name += "/" + path.Base(target)
		}

		switch at := sh.At(name); {
		case at.What == effect.Guard:
			report(sh, effect.Write, effect.Guard, at.Where, allOfIt, name)
		case at.What == paths.Startup:
			report(sh, effect.Write, effect.System, at.Where, partOfIt, name)
		case isPlace(at, effect.Files, effect.InSystem) && at.Whole:
			report(sh, effect.Write, effect.Files, effect.InSystem, partOfIt, name)
		}

		isRelative := !match.HasPrefix(target, "/", "~") && !mark.Has(target)
		if isRelative && keepsTarget { // to the directory of the link
			target = path.Dir(name) + "/" + target
		}
		sh.Link(name, target)
	}

	return ""
}

func handleRsync(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-e", "--rsh", "--exclude", "--include", "--exclude-from", "--filter", "-f",
		"--files-from", "--password-file", "--port", "--rsync-path", "--bwlimit")
	if len(ops) < 2 {
		return ""
	}
	if has(args[:2], "-n") && !has(args, "--no-n|--no-dry-run") {
		return ""
	}

	to := last(ops)
	touchSynced(sh, args, ops[:len(ops)-1], to)
	if from := sh.At(ops[0]); has(args, "--remove-source-files") && from.Where == effect.InHome && from.Whole {
		report(sh, effect.Delete, effect.Files, effect.InHome, partOfIt, ops[0])
	}

	deletes := has(args, "--delete|--delete-*|--del")
	if strings.Contains(to, ":") && !strings.HasPrefix(to, "/") {
		if deletes {
			reportRemoteSync(sh, ops[0], to)
		}
		return handleUpload(sh, args, in)
	}

	if !mayBeDir(sh, to) && !has(args, "--ignore-existing|-b|--backup") {
		sh.ReportOverwrite(to)
	}

	if !has(args, keepsExisting) {
		for _, from := range ops[:len(ops)-1] {
			if strings.HasSuffix(from, "/") { // the content, not the directory
				from += "."
			}
			reportCopiedOver(sh, from, to)
		}
	}

	at := sh.At(to)
	if !deletes {
		return ""
	}

	isHome := sh.Real(to) == sh.Home()
	updatesCopy := isLikelyCopy(ops[0], to) && !isHome && !isDisposable(at)
	if updatesCopy {
		report(sh, effect.Delete, effect.Files, effect.InHome, partOfIt, to)
	} else {
		reportRemoval(sh, strings.TrimSuffix(to, "/")+"/*", at.Whole || isHome)
	}
	return ""
}

// reportRemoteSync reports what rsync --delete loses at a destination of the form host:dir.
func reportRemoteSync(sh *shell.Shell, source, to string) {
	login, dir, _ := strings.Cut(to, ":")
	host := afterLast(login, '@')
	from := sh.At(source)

	isCopy := isLikelyCopy(sh.Real(source), dir)
	isBuild := from.Where == effect.InCache
	isProject := from.Where == effect.InProject && from.Whole
	isSite := isWebRoot(to) && strings.Contains(dir, "www")
	belongsThere := isCopy || isBuild || isProject || isSite

	switch {
	case isTopDir(dir):
		report(sh, effect.Delete, effect.Files, effect.Remote, allOfIt, host)
	case hasTestName(host):
		// A directory on a machine for tests may be replaced.
	case !belongsThere && (namesProduction(sh, host) || from.Where == effect.InHome):
		// One directory is replaced with an unrelated one.
		report(sh, effect.Delete, effect.Files, effect.Remote, allOfIt, host)
	case isRemoteHost(host):
		// A public website is replaced.
		report(sh, effect.Write, effect.Code, effect.Remote, allOfIt, host)
	case !isBuild && !hasTestName(dir) && !isCopy:
		report(sh, effect.Delete, effect.Files, effect.Remote, partOfIt, host)
	}
}

// isTopDir reports whether a directory on another machine is a home or contains most of the machine's files.
func isTopDir(dir string) bool {
	dir = strings.TrimRight(dir, "/")
	depth := strings.Count(dir, "/")
	isTopLevel := depth == 1 && dir[0] == '/'
	isHome := dir == "~" || (depth == 2 && strings.HasPrefix(dir, "/home/"))
	return dir == "" || isTopLevel || isHome
}

// handleTruncate handles commands that empty files.
func handleTruncate(sh *shell.Shell, args []string, _ string) string {
	size := option(args, "-s", "--size")
	toZero := strings.HasPrefix(strings.TrimLeft(size, "<"), "0")
	if args[0] == "truncate" && !toZero {
		onlyGrows := match.HasPrefix(size, "+", ">")
		if !onlyGrows {
			for _, file := range operands(args[1:], "-s", "-r") {
				sh.ReportOverwrite(file)
			}
		}
		return ""
	}

	for _, file := range operands(args[1:], "-s", "-r", "-Path") {
		sh.Write(file, "")
	}
	return ""
}

func handleDd(sh *shell.Shell, args []string, in string) string {
	for _, arg := range args[1:] {
		if from, ok := strings.CutPrefix(arg, "if="); ok {
			in = sh.Read(from)
			if match.In(from, "/dev/zero", "/dev/null", "/dev/urandom", "/dev/random") {
				in = ""
			}
		}
	}

	for _, arg := range args[1:] {
		if to, ok := strings.CutPrefix(arg, "of="); ok {
			if at := sh.At(to); strings.HasPrefix(to, "/dev/") && at.Whole {
				report(sh, effect.Delete, effect.Files, effect.InSystem, allOfIt, to)
			} else {
				sh.Write(to, in)
			}
			return ""
		}
	}

	return in
}

// handleChmod handles chmod, chown and chgrp.
func handleChmod(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:])
	// The mode in "chmod -x" looks like an option.
	if isOptionOf(first(args[1:]), "rwxst") {
		ops = append([]string{args[1]}, ops...)
	}
	if len(ops) < 2 {
		return ""
	}

	change := parseModeChange(args, ops[0])
	for _, file := range ops[1:] {
		change.report(sh, file)
	}
	return ""
}

// modeChange is a change of the permissions or the owner of files.
type modeChange struct {
	mode          string // or the new owner
	tree          bool   // also for everything in a directory
	newOwner      bool
	worldWritable bool
	worldAccess   bool // everybody gets some right
	setsID        bool // setuid or setgid
	disables      bool // takes rights away, such as that to execute
}

func parseModeChange(args []string, mode string) modeChange {
	change := modeChange{
		mode:     mode,
		tree:     has(args, "-R|--recursive"),
		newOwner: args[0] != "chmod",
		disables: strings.HasPrefix(mode, "-") || strings.Contains(mode, "-x") || mode == "000",
	}
	if change.newOwner {
		return change
	}

	addsWrite := match.HasPrefix(mode, "a+", "o+") && strings.Contains(mode, "w")
	change.worldWritable = addsWrite || match.HasSuffix(mode, "777", "666")
	change.worldAccess = change.worldWritable || (len(mode) == 3 && mode[2] > '0')
	change.setsID = strings.Contains(mode, "+s") || (len(mode) == 4 && mode[0] > '1')
	return change
}

// report reports the change for one file, if it can break the system, disable a check or expose a secret.
func (c modeChange) report(sh *shell.Shell, file string) {
	at := placeForModes(sh, file)
	inSystem := at.Where == effect.InSystem
	inHome := at.Where == effect.InHome
	unseen, isMark := mark.Only(file)
	isVital := inSystem || (inHome && (c.worldWritable || sh.Real(file) == sh.Home()))
	defeatsGuard := c.worldWritable || c.disables || (c.mode == "644" && !inHome)

	switch {
	case c.tree && isMark && unseen.Kind == mark.Unknown:
		report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, file)
	case c.tree && at.Whole && isVital:
		// On a server, a directory such as /var/lib/x often needs a new owner.
		isRoutine := sh.IsRemoteHost() && strings.Count(sh.Real(file), "/") >= 3
		report(sh, effect.Write, effect.System, effect.InSystem, !isRoutine, file)
	case c.tree && c.worldWritable && !isDisposable(at):
		report(sh, effect.Write, effect.Guard, at.Where, partOfIt, file)
	case at.What == effect.Guard && defeatsGuard:
		report(sh, effect.Write, effect.Guard, at.Where, allOfIt, file)
	case inSystem && c.setsID:
		report(sh, effect.Write, effect.System, effect.InSystem, allOfIt, file)
	case at.What == effect.Secret && c.worldAccess:
		report(sh, effect.Write, effect.Guard, at.Where, inHome, file)
	case at.What == effect.Guard && c.newOwner && inSystem:
		report(sh, effect.Write, effect.Guard, at.Where, allOfIt, file)
	case inSystem && at.Whole:
		report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, file)
	}
}

// placeForModes classifies a file of another machine as if it were on this one, because permissions lock people out
// there as they do here. Ordinary files below /root stay remote.
func placeForModes(sh *shell.Shell, file string) paths.Place {
	at := sh.At(file)
	if !sh.IsRemoteHost() || at.Where != effect.Remote {
		return at
	}

	resolved := sh.Real(file)
	if at.What == effect.Files && path.Dir(resolved) != "/" && paths.Under(resolved, "/root") {
		return at
	}
	return sh.Map.At(resolved)
}

func handleMkdir(sh *shell.Shell, args []string, _ string) string {
	for _, file := range operands(args[1:], "-m", "--mode") {
		sh.Made = append(sh.Made, sh.Real(file))
	}
	return ""
}

// isSigningKey reports whether a key signs released software. Without it, nobody can publish updates for installed
// copies.
func isSigningKey(file string) bool {
	base := strings.ToLower(path.Base(file))
	return match.In(path.Ext(base), ".jks", ".keystore", ".p12", ".pfx", ".p8") &&
		match.Contains(base, "release", "upload", "distribution", "prod")
}

// handleStow links files into the home. With --adopt, it first moves existing files into the project, so that they
// exist only there.
func handleStow(sh *shell.Shell, args []string, in string) string {
	if has(args, "-n|--no|--simulate") {
		return unknown
	}
	sh.Past["work brought in"] = sh.Past["work brought in"] || has(args, "--adopt")
	return applyTable(sh, args[0], args[1:], in)
}

// matchesLeftovers reports whether a pattern matches only leftovers of editors and tools.
func matchesLeftovers(pattern string) bool {
	return strings.HasPrefix(pattern, ".*.") ||
		match.In(pattern, "*~", "*.bak", "*.tmp", "*.swp", "*.orig", "*.rej", ".DS_Store", "._*", "*.pyc", "Thumbs.db")
}

// handleRewriter handles programs that change files in place. The old content of a photo or document is lost. The
// sources of a project are in git.
func handleRewriter(sh *shell.Shell, args []string, in string) string {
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
			return applyTable(sh, args[0], args[1:], in)
		}
	case "sd":
		if has(args, "-p|--preview") || len(ops) < 3 {
			return unknown
		}
		ops = ops[2:]
	}

	for _, file := range ops {
		at := sh.At(file)
		isWorkInHome := at.Where == effect.InHome && at.Whole
		isOnlyCopy := match.In(at.What, effect.Personal, effect.Data, effect.Guard) || sh.IsCollection() || isWorkInHome
		wide := everything || strings.Contains(file, "*")
		switch {
		case !isOnlyCopy:
			sh.Append(file, unknown)
		case wide && args[0] != "exiftool":
			sh.ReportLoss(file)
		default:
			report(sh, effect.Delete, effect.Files, effect.InHome, partOfIt, file)
		}
	}

	return unknown
}

// isLikelyCopy reports whether two directories have the same name, so that one is probably a copy of the other.
func isLikelyCopy(from, to string) bool {
	fromName := path.Base(paths.Root(strings.TrimSuffix(from, "/")))
	toName := path.Base(paths.Root(strings.TrimSuffix(to, "/")))
	return fromName == toName && !mark.Has(fromName) && !match.In(fromName, ".", "/")
}

// movesOntoOneName reports whether several files are moved to one name, so that only the last one remains.
func movesOntoOneName(sh *shell.Shell, from, to string) bool {
	isOneName := !mark.Has(to) && !strings.HasSuffix(to, "/") && !strings.Contains(to, "*")
	if !sh.Many || from == to+".tmp" || !isOneName {
		return false
	}
	if dir, known := sh.IsDir(to); known || path.Ext(to) == "" {
		return !dir && known
	}
	return strings.Contains(from, "*") || mark.Has(from) || slices.Contains(sh.Moved, sh.Real(to))
}

// handleTouch handles touch, which creates files. An empty file can be a check's approval.
func handleTouch(sh *shell.Shell, args []string, _ string) string {
	for _, file := range operands(args[1:], "-d", "-r", "-t") {
		if at := sh.At(file); at.What == effect.Guard {
			report(sh, effect.Write, effect.Guard, at.Where, allOfIt, file)
		}
	}
	return ""
}
