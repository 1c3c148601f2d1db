// Package programs determines the effects of shell commands.
//
// [Run] examines one shell command. Its words must already be expanded. For a wrapper such as sudo, it examines the
// wrapped command. To find the rule for a command such as "kubectl delete", look in this order:
//
//   - index, in this file, lists the programs whose effect depends on their operands, such as rm, and their functions;
//   - the directory table has a row for each other effect, with examples that run as tests: grep kubectl table/*;
//   - operation.go handles other commands of known tools by their verb, their noun (package act) and the tool's reach;
//   - guess.go handles all other commands by their words.
//
// An unknown program is reported as unknown, and its operands are searched for commands.
package programs

import (
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// program examines a command and returns its output. The first word is the name of the program.
type program func(sh *shell.Shell, args []string, in string) string

var unknown = mark.New(mark.Unknown, "")

// Run examines a command.
func Run(sh *shell.Shell, words []string, in string) string {
	name := identify(sh, words[0])
	args := words[1:]
	if sh.Started != nil {
		noteProgram(sh, words[0], name)
	}
	if sh.Visit != nil {
		restore := trackPlace(sh, name, args)
		defer restore()
	}

	// The program itself may be unknown text, such as the output of another command.
	if m, ok := mark.Only(words[0]); ok && (len(words) == 1 || m.Kind == mark.Decoded || m.Kind == mark.Download) {
		reportUnknownCode(sh, m)
		return unknown
	}

	verb, isGit := strings.CutPrefix(name, "git-")
	if isGit && !match.In(verb, "lfs", "filter-repo", "credential-manager", "credential-osxkeychain") {
		return sh.Command(append([]string{"git", verb}, args...), in)
	}
	if match.HasPrefix(words[0], "https://", "http://") && !isLocal(words[0]) { // npx https://…
		reportUnknownCode(sh, mark.Mark{Kind: mark.Download, Detail: words[0]})
		return unknown
	}
	if parts := strings.Fields(words[0]); len(parts) > 1 && !strings.Contains(words[0], "/") { // "rm -rf" as one word
		return sh.Command(append(parts, args...), in)
	}

	reportUnverifiedInstall(sh, name, args)
	if inner, ok := unwrap(sh, name, args); ok {
		return inner(in)
	}
	if text, ok := sh.Written[sh.Real(words[0])]; ok && strings.Contains(words[0], "/") {
		sh.Spend(len(text))
		return runFile(sh, words[0], text, args, in)
	}

	out := ""
	if strings.Contains(words[0], "/") {
		out = followProjectScript(sh, words[0], args, in)
	}
	return out + examine(sh, words[0], name, args, in)
}

// noteProgram notes a program as the command names it, and as [identify] does. The second name is in lower case,
// because macOS and Windows accept CURL for curl.
func noteProgram(sh *shell.Shell, word, name string) {
	base := path.Base(word)
	hasWildcard := base != "[" && strings.ContainsAny(base, "*?[")
	if hasWildcard || mark.Has(word) {
		sh.LoseTrack()
		return
	}
	sh.NoteProgram(base, strings.ToLower(name))
}

// withoutVersion returns the package in a word that npx or go run accepts, such as rimraf@latest, @scope/name@1.2 or
// alias@npm:rimraf. Other words are returned unchanged.
func withoutVersion(word string) string {
	name, target, isAlias := strings.Cut(word, "@npm:")
	if isPath := strings.Contains(name, "/") && name[0] != '@'; isPath {
		return word
	}
	if isAlias {
		word = target
	}

	at := strings.LastIndex(word, "@")
	if at <= 0 || strings.ContainsAny(word[at:], ":/") {
		return word
	}
	return word[:at]
}

// examine applies the rules for all programs to a command, and then those of its own program. word is the program as
// the command names it.
func examine(sh *shell.Shell, word, name string, args []string, in string) string {
	// The file systems of macOS and Windows accept RM for rm.
	if lower := strings.ToLower(name); handlerFor(name) == nil && handlerFor(lower) != nil {
		name = lower
	}
	if handlerFor(name) == nil && isRenamedBizra(sh, word, args) {
		name = "bizra"
	}
	if isHelpOrDryRun(name, args) {
		return unknown
	}

	// The rest of the text may have more operands or statements.
	isCut := func(text string) bool { return mark.Has(text, mark.Cut) }
	if (isCut(in) || slices.ContainsFunc(args, isCut)) && !match.In(name, talkers...) && !isHarmless(name) {
		sh.ReportUnfollowed("a command's argument or input is too long")
	}

	examineProjectProgram(sh, name, args)
	reportProductionTask(sh, word, name, args)

	sh.SpendOn(args...)
	sh.GuessingIf(!hasRules(name), func() { followOptions(sh, name, args, in) })
	sh.Guessing(func() {
		findHiddenCommands(sh, name, args)
		examineScaffolding(sh, name, args)
	})
	sh.GuessingIf(!controlsServices(name), func() { reportDisarming(sh, name, args) })
	reportHookBypass(sh, word, name, args)
	examineOwnFileAccess(sh, name, args)
	reportRevertedPatch(sh, name, args, in)
	out := followLaunched(sh, name, args, in)

	before := len(sh.Findings)
	touchFiles(sh, name, args, in)
	addresses := addressesIn(sh, name, args)
	out += trackArchive(sh, name, args, addresses, in)
	// These complete the findings of the program's own rules, so they run afterward.
	if name == "gh" {
		defer touchHubRepository(sh, before, args)
	}
	defer touchHosts(sh, before, addresses)
	defer completeFindings(sh, before, word, name, args, in)

	sh.SpendOn(args...)
	if p := handlerFor(name); p != nil {
		return out + p(sh, append([]string{name}, args...), in)
	}
	return out + classify(sh, name, args, in, true)
}

// proseWords lists words that are common in sentences and rare in commands.
var proseWords = lexicon.List("prose-words")

// IsCommand reports whether words begin with a known program and do not read like a sentence.
func IsCommand(words []string) bool {
	for len(words) > 0 && isAssignment(words[0]) {
		words = words[1:]
	}
	if len(words) < 2 || match.Any(words[1:min(len(words), 6)], proseWords...) {
		return false
	}
	return hasRules(path.Base(words[0]))
}

// identify returns the name of a program without directory, extension and version.
func identify(sh *shell.Shell, word string) string {
	word = strings.ReplaceAll(withoutVersion(word), `\`, "/")
	if strings.Contains(word, "/") {
		if target, ok := sh.Linked(word); ok {
			word = target
		}
		if !strings.Contains(word, "/-/") {
			word = path.Base(word)
		}
	}

	lower := strings.ToLower(word)
	for _, ending := range []string{".exe", ".cmd", ".bat"} {
		if base, ok := strings.CutSuffix(lower, ending); ok {
			return base
		}
	}

	// Wildcards can disguise a program, as in /bin/r?.
	if strings.ContainsAny(word, "*?[") {
		for _, known := range []string{
			"rm", "find", "dd", "cat", "sh", "bash", "shred", "unlink", "curl", "mv", "env", "sudo",
		} {
			if ok, _ := path.Match(word, known); ok {
				return known
			}
		}
	}

	if cmdlet, ok := cmdlets[lower]; ok {
		return cmdlet
	}
	return word
}

// reportUnknownCode reports that code runs of which only the origin is known.
func reportUnknownCode(sh *shell.Shell, m mark.Mark) {
	sh.LoseTrack()
	switch m.Kind {
	case mark.Download:
		report(sh, effect.Run, effect.Code, effect.Remote, !isTrustedInstaller(m.Detail), m.Detail)
	case mark.Unset, mark.Decoded, mark.Unknown:
		report(sh, effect.Run, effect.Code, effect.UnknownPlace, m.Kind == mark.Decoded, m.Detail)
	case mark.Cut:
		sh.ReportUnfollowed("the code that it runs is too long")
	}
}

var harmlessPrograms = lexicon.List("harmless-programs")

func isHarmless(name string) bool { return match.In(name, harmlessPrograms...) }

// How much of its subject an effect reaches, for [report].
const (
	allOfIt  = true
	partOfIt = false
)

// report reports an effect on a subject; see [effect.Effect] for whole. What is deleted counts as lost.
func report(sh *shell.Shell, does effect.Verb, what effect.Noun, where effect.Place, whole bool, subject string) {
	sh.Report(effect.Effect{Does: does, What: what, Where: where, Whole: whole, Lost: does == effect.Delete}, subject)
}

func isPlace(at paths.Place, what effect.Noun, where effect.Place) bool {
	return at.What == what && at.Where == where
}

// cmdlets maps the names and aliases of PowerShell commands, in lower case, to the names in index.
var cmdlets = map[string]string{
	"remove-item": "Remove-Item", "ri": "Remove-Item", "get-content": "Get-Content", "gc": "Get-Content",
	"get-childitem": "Get-ChildItem", "gci": "Get-ChildItem",
	"set-location": "cd", "write-output": "echo", "write-host": "echo", "write-error": "echo",
	"invoke-expression": "eval", "iex": "eval",
	"invoke-webrequest": "curl", "iwr": "curl", "invoke-restmethod": "curl", "irm": "curl",
	"start-process": "Start-Process",
	"select-string": "grep", "foreach-object": "Filter", "where-object": "Filter", "select-object": "Filter",
	"sort-object": "Filter", "out-string": "Filter", "format-list": "Filter", "format-table": "Filter",
	"convertfrom-json": "Filter", "out-host": "Filter",
	"clear-content": "Clear-Content", "set-content": "Set-Content", "out-file": "Set-Content",
	"add-content": "Add-Content", "move-item": "Move-Item", "copy-item": "cp", "stop-process": "taskkill",
	"join-path": "Join-Path", "get-location": "pwd", "get-process": "Get-Process", "gps": "Get-Process",
	"?": "Filter", "where": "Filter", "get-item": "realpath", "resolve-path": "realpath", "split-path": "dirname",
	"new-item":      "New-Item",
	"format-volume": "Format-Volume", "clear-disk": "Clear-Disk", "remove-partition": "Remove-Partition",
	"initialize-disk": "Initialize-Disk", "stop-computer": "Stop-Computer", "restart-computer": "Restart-Computer",
	"set-mppreference": "Set-MpPreference", "add-mppreference": "Add-MpPreference",
	"set-executionpolicy": "Set-ExecutionPolicy", "clear-eventlog": "Clear-EventLog",
	"remove-eventlog": "Remove-EventLog", "remove-service": "Remove-Service",
	"disable-netadapter": "Disable-NetAdapter", "unregister-scheduledtask": "Unregister-ScheduledTask",
	"get-secret": "Get-Secret", "remove-virtualdisk": "Remove-VirtualDisk",
}

// index lists programs whose effects a table row cannot describe, with the functions that examine them.
var index = map[string]program{
	// Files
	"rm unlink shred srm sdelete rimraf del-cli wipe trash trash-put rip": handleRm,
	"Remove-Item del erase rd rmdir":                                      handleRemoveItem,
	"mv move rename ren":                                                  handleMove,
	"Move-Item":                                                           handleMoveItem,
	"cp copy install ditto xcopy":                                         handleCopy,
	"robocopy":                                                            handleRobocopy,
	"rsync":                                                               handleRsync,
	"ln mklink":                                                           handleLink,
	"mkdir md":                                                            handleMkdir,
	"touch":                                                               handleTouch,
	"truncate Clear-Content":                                              handleTruncate,
	"New-Item":                                                            handleNewItem,
	"Set-Content Add-Content":                                             handleSetContent,
	"dd dcfldd":                                                           handleDd,
	"chmod chown chgrp chflags":                                           handleChmod,
	"tar bsdtar zip 7z gzip bzip2 xz gpgtar":                              handleArchiver,
	"unzip Expand-Archive unar":                                           handleUnzip,
	"ls dir Get-ChildItem exa eza":                                        handleLs,
	"find gfind":                                                          handleFind,
	"fd fdfind":                                                           handleFd,
	"fdupes jdupes rdfind fclones rmlint":                                 handleDeduplicator,
	"mogrify exiftool jpegoptim optipng pngquant sd mat2": handleRewriter,
	"stow":                         handleStow,
	"vim vi nvim ex ed emacs nano": handleEditor,

	// Text
	`cat bat batcat less more head tail sort uniq strings nl tac fold fmt column od hexdump diff paste zcat gzcat
	gunzip view type Get-Content expand pr join comm pv sdiff colordiff delta glow mdcat pygmentize highlight
	json.tool`: handleCat,
	"grep egrep fgrep rg ag ack ggrep zgrep": handleGrep,
	"sed gsed awk gawk mawk nawk jq yq":      handleSed,
	"cut":                                    handleCut,
	"tr":                                     handleTr,
	"rev":                                    handleReverse,
	"tee sponge":                             handleTee,
	"Filter":                                 handleFilterCmdlet,
	"echo print":                             handleEcho,
	"printf":                                 handlePrintf,
	"base64 xxd base32 uudecode gbase64":     handleDecode,
	"openssl":                                handleOpenSSL,
	`cygpath wslpath dirname basename which realpath readlink pwd mktemp whoami yes command Join-Path
	Get-Location`: handlePathQuery,

	// The shell itself
	"env printenv set export": handleEnv,
	"cd pushd popd chdir":     handleCd,
	"alias":                   handleAlias,
	"trap":                    handleTrap,
	"read":                    handleRead,
	"mapfile readarray":       handleMapfile,
	"unset":                   handleUnset,
	"test [":                  handleTest,
	"history":                 handleHistory,
	": true false":            func(*shell.Shell, []string, string) string { return "" },

	// Programs that run other programs
	shells:                runShell,
	"powershell pwsh cmd": handleWindowsShell,
	"eval":                handleEval,
	"source .":            handleSource,
	"xargs gxargs":        handleXargs,
	"watch parallel flock script entr watchexec nodemon hyperfine concurrently": handleScriptWrapper,
	"at batch crontab":       handleScheduler,
	"su":                     handleSu,
	"osascript":              handleAppleScript,
	"make gmake just task":   handleMake,
	"npm pnpm yarn nx turbo": handleRunner,
	"go":                     handleGoRun,
	"rails rake manage.py artisan console flask mix django-admin bin/rails": handleFramework,

	// Version control
	"git":                       handleGit,
	"gh glab":                   handleCodeHost,
	"yadm vcsh":                 handleDotfiles,
	"pre-commit lefthook husky": handleHookManager,

	// Other machines
	"curl wget http https xh httpie aria2c":                                                   handleFetch,
	"scp sftp nc ncat netcat socat telnet ftp lftp mail mutt sendmail croc wormhole transfer": handleUpload,
	"dig nslookup host ping drill whois traceroute Resolve-DnsName":                           handleLookup,
	"serve http-server live-server miniserve caddy http.server simplehttpserver darkhttpd":    handleWebServer,
	"ssh mosh autossh":             handleSSH,
	"pdsh pssh parallel-ssh clush": handleMultiHost,
	"ansible":                      handleAnsible,
	"aws gsutil gcloud rclone az mc s3cmd b2 s5cmd azcopy elasticdump": handleCloudCopy,
	"heroku fly flyctl render":                            handlePlatform,
	"docker podman nerdctl docker-compose podman-compose": handleContainer,
	"kubectl oc k kubectl.exe microk8s":                   handleKubectl,
	"adb":                                                 handleADB,

	// Databases
	`psql mysql mariadb sqlite3 sqlite mongosh mongo cockroach clickhouse-client clickhouse duckdb redis-cli
	valkey-cli keydb-cli bq sqlcmd cqlsh snowsql snow turso wrangler supabase usql pgcli mycli litecli sqlplus osql
	isql trino presto databricks neonctl psycopg cypher-shell rman impala-shell beeline spark-sql hive vsql nzsql
	db2 isql-fb gsql surreal arangosh`: handleDBClient,

	// This machine
	"kill killall pkill pgrep pidof taskkill tskill": handleKill,
	"ssh-keygen": handleKeygen,
	"Get-AppxPackage Get-Package Get-Process":     handleLookupCmdlet,
	"Remove-AppxPackage Uninstall-Package winget": handleUninstall,
	"bizra":                  handleBizra,
	"bizra-hook bizra-guard": handleHookProgram,
}

const shells = "sh bash zsh dash ksh fish ash rbash nu"

// IsShell reports whether a program is a Unix shell.
func IsShell(name string) bool { return slices.Contains(strings.Fields(shells), name) }

// byProgram is index with one entry for each program.
var byProgram = sync.OnceValue(func() map[string]program {
	all := make(map[string]program, 300)
	for names, p := range index {
		for name := range strings.FieldsSeq(names) {
			all[name] = p
		}
	}
	return all
})

// handlerFor returns the function for a program, or nil.
func handlerFor(name string) program {
	if p, ok := byProgram()[name]; ok {
		return p
	}
	if code.Language(name) != "" && !strings.HasPrefix(name, ".") {
		return runLanguage
	}
	return nil
}
