package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/address"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// This file has rules for ordinary programs that become doubtful by the address that they are given.

// trackArchive follows an archive of the project through a command, and returns what it adds to the output. Any
// program that does not send it may be a filter, such as gzip, base64 or gpg.
func trackArchive(sh *shell.Shell, name string, args, addresses []string, in string) string {
	packsList := (name == "cpio" && has(args, "-o|--create")) || (name == "pax" && has(args, "-w"))
	if packsList {
		return shell.Archive
	}
	getsArchive := strings.Contains(in+strings.Join(args, " "), shell.Archive)
	if !getsArchive || isHarmless(name) || strings.HasSuffix(name, "sum") {
		return ""
	}

	isElsewhere := func(a string) bool {
		host := address.Host(a)
		isPort := strings.Trim(host, "0123456789") == ""
		isOwn := name == "ssh" && !strings.ContainsAny(host, ".:") // a name from the user's own settings
		return !isPort && !isOwn && !isLocal(a) && !hasTestName(host)
	}
	listens := has(args, "-l|--listen") || strings.Contains(strings.ToLower(last(args)), "listen")

	if (listens && match.In(name, dialers...)) || slices.ContainsFunc(addresses, isElsewhere) {
		report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, name)
		return ""
	}
	return shell.Archive
}

// packsWork reports whether an archiver's operand is the project, a directory of its work, or a directory above it.
func packsWork(sh *shell.Shell, operand string) bool {
	at := sh.At(operand)
	return at.Whole || (match.In(at.Where, effect.InProject, effect.UnknownPlace) && mayBeDir(sh, operand))
}

var (
	packageManagers = lexicon.List("package-managers")
	packageRunners  = lexicon.List("package-runners")
	installVerbs    = lexicon.List("install-verbs")
)

// reportUnverifiedInstall reports packages from a source that no name and certificate vouch for. Installing them runs
// their code.
func reportUnverifiedInstall(sh *shell.Shell, name string, args []string) {
	name = strings.TrimRight(name, "0123456789.") // pip3
	isManager := match.In(name, packageManagers...)
	if !isManager && !match.In(name, packageRunners...) {
		return
	}

	sources := sh.Values(func(variable string) bool {
		return match.Contains(strings.ToLower(variable), "registry", "index", "goproxy", "find_links")
	})
	sources = append(sources, option(args, "--registry", "--index", "--index-url", "--extra-index-url", "--from"))
	if isManager && match.Any(args, installVerbs...) && !match.Any(args, "run", "test") {
		sources = append(sources, args...)
	}

	for _, source := range sources {
		for url := range strings.FieldsFuncSeq(source, func(r rune) bool { return r == '=' || r == ',' }) {
			if match.Contains(url, "://", "git@") && address.IsPublicIP(url) {
				report(sh, effect.Run, effect.Code, effect.Remote, partOfIt, url)
			}
		}
	}
}

// reportProductionTask reports a task or script of the project whose arguments name a database of production. The guard
// cannot see what it does there, so it assumes a change, unless the task's name says that it reads.
func reportProductionTask(sh *shell.Shell, word, name string, args []string) {
	isProduction := func(text string) bool {
		production, _, _ := environmentsIn(strings.TrimPrefix(mark.Readable(text), "-P")) // a profile of Maven
		return production
	}

	variables := sh.Values(namesDatabase)
	files := settingsFiles(sh, args)
	if len(files) == 0 && !slices.ContainsFunc(slices.Concat(args, variables), isProduction) {
		return
	}

	ops := operands(args)
	isScript := match.In(name, interpreters...) || code.Language(name) != "" || path.Ext(name) == ".jar"
	if !isScript && !runsProject(sh, word, name, ops) {
		return
	}

	targets := variables
	task := act.Words(name)
	for i, arg := range args {
		key, value, joined := strings.Cut(arg, "=")
		switch {
		case strings.ContainsAny(arg, " \n"): // code or prose
		case slices.Contains(files, arg): // says nothing about the task
		case isDatabaseURL(arg), isAfterOption(args, i) && namesDatabase(args[i-1]):
			targets = append(targets, arg)
		case joined && namesDatabase(key):
			targets = append(targets, value)
		case !joined && !strings.HasPrefix(arg, "-"):
			task = append(task, act.Words(path.Base(arg))...)
		}
	}

	op := act.Parse(task...)
	erases := match.In(op.Verb, "end", "reset") || match.In("clean", task...)
	onlyReads := op.Verb == "read" && !match.In(op.Word, "test", "build") && !erases // tests empty their database
	named := slices.ContainsFunc(targets, func(t string) bool { return isProduction(t) && !isLocal(t) })

	// A build needs the settings of production, and does not connect to its database.
	if !onlyReads && !match.In("build", task...) {
		reportSettings(sh, files)
	}

	erasesNamed := erases && namesDatabase(strings.Join(task, " ")) &&
		slices.ContainsFunc(slices.Concat(args, variables), isProduction)
	if (named && !onlyReads) || erasesNamed {
		report(sh, effect.Write, effect.Data, effect.Remote, allOfIt, strings.Join(targets, " "))
	}
}

var databaseKeys = lexicon.List("database-keys")

// namesDatabase reports whether the name of an option, a variable or a task is about a database.
func namesDatabase(name string) bool {
	return match.Any(act.Words(name), databaseKeys...) ||
		match.Contains(strings.ToLower(name), "flyway", "liquibase", "db.") // -Pflyway.url, -Ddb.host
}

func isDatabaseURL(text string) bool {
	return match.Contains(text, "jdbc:", "postgres://", "postgresql://", "mysql://", "mariadb://", "sqlserver://",
		"mongodb://", "mongodb+srv://", "redis://", "rediss://")
}
