package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// untracked is the detail of the mark for all files that git does not track.
const untracked = "untracked files"

// repository is one git command, with the shell in which it runs.
type repository struct {
	*shell.Shell
	verb  string
	args  []string // after the verb
	ops   []string
	tree  string // the working tree, if an option names it
	named bool   // the call says where the repository or its working tree is, so the disk is not checked

	unchecked bool // a setting switches off a check for this command

	root   string              // of the working tree, once it is needed
	config map[string][]string // likewise
}

func (r *repository) has(options string) bool { return has(r.args, options) }

// reportLoss reports that work or history of the repository would be lost. Committed work does not count.
func (r *repository) reportLoss(what effect.Noun, whole bool, pathspecs ...string) {
	if r.isScratch() {
		return
	}
	if what == effect.Edits && !r.named && r.Disk.Committed(r.Dir, pathspecs, r.verb == "clean") {
		return
	}

	// Nearly all of a home is untracked, so git clean deletes it.
	if r.verb == "clean" && len(pathspecs) == 0 && paths.Under(r.Home(), cmp.Or(r.tree, r.Dir)) {
		r.ReportLoss(r.Home())
	}

	// Nobody has seen work that the call itself brings in, or that a repeated command will find.
	if whole && what == effect.Edits && (r.Past["work brought in"] || r.Repeated) {
		r.ReportLoss(".")
		return
	}
	report(r.Shell, effect.Delete, what, effect.InProject, whole, r.verb)
}

// isScratch reports whether the command certainly runs in a temporary repository. A working tree of another repository
// is not one.
func (r *repository) isScratch() bool {
	mayBeElsewhere := r.named || r.DirUncertain || r.Past["working tree added"]
	onThisMachine := !r.Remote && r.Mounts == nil
	if mayBeElsewhere || !onThisMachine || r.At(".git").Where != effect.InTemp || mark.Has(r.Dir) {
		return false
	}
	for file := range r.Written {
		if strings.Contains(file+"/", "/.git/") { // may lead to another repository
			return false
		}
	}
	own := r.Disk.Repository(r.Dir)
	return own == "" || (r.Map.At(own).Where == effect.InTemp && own != r.Disk.Repository(r.Project()))
}

// handleGit handles git. It reads the global options and expands aliases, and then examines the verb.
func handleGit(sh *shell.Shell, args []string, in string) string {
	repo := repository{
		Shell: sh.Clone(),
		named: sh.Get("GIT_DIR")+sh.Get("GIT_COMMON_DIR")+sh.Get("GIT_WORK_TREE") != "",
	}
	args = repo.parseGlobalOptions(args[1:])
	if sh.Visit != nil {
		sh.Visit(repo.Dir, true)
		if repo.named || repo.setting("core.worktree") != "" {
			sh.Visit(unknown, true)
		}
	}

	if len(args) == 0 {
		return unknown
	}

	repo.verb = args[0]
	repo.args = expandAbbreviations(args[1:])
	repo.ops = gitOperands(repo.verb, repo.args)
	if alias, ok := repo.Aliases["git "+repo.verb]; ok {
		// An alias must not expand itself again.
		delete(repo.Aliases, "git "+repo.verb)
		if script, ok := strings.CutPrefix(alias, "!"); ok {
			return repo.Script(script+" "+shell.Quote(repo.args...), in)
		}
		return repo.Command(slices.Concat([]string{"git"}, strings.Fields(alias), repo.args), in)
	}
	defer repo.resolveTargets(len(sh.Findings), in)

	keepsOperands := match.In(repo.verb, "log", "diff", "show", "status", "blame", "grep", "ls-files", "ls-tree",
		"check-ignore", "commit", "config")
	if !keepsOperands {
		reportOwnFiles(repo.Shell, repo.ops)
	}

	repo.reportSkippedHooks(sh)
	return repo.withHistory(repo.followVerb(sh, in))
}

// followVerb examines the command by its verb, and returns its output. sh is the shell that has started git.
func (r *repository) followVerb(sh *shell.Shell, in string) string {
	switch r.verb {
	case "push":
		r.handlePush()
	case "stash":
		r.handleDiscard()
		if first(r.ops) == "show" {
			return r.handleRead(sh, in)
		}
	case "reset", "clean", "checkout", "switch", "restore", "checkout-index", "read-tree", "rm", "worktree", "merge",
		"pull":
		r.handleDiscard()
	case "for-each-repo":
		r.Set("GIT_DIR", unknown)
		return r.Command(append([]string{"git"}, commandAfter(r.args, 0, "--config")...), in)
	case "commit-tree": // makes a commit without running hooks
		report(sh, effect.Write, effect.Guard, effect.InProject, partOfIt, r.verb)
	case "annex": // git annex drop checks for other copies, except with --force
		if match.In(first(r.ops), "drop", "dropunused", "uninit") && r.has("--force") {
			r.ReportLoss(".")
		}
	case "lfs":
		if first(r.ops) == "prune" && r.has("--force|-f") {
			r.reportLoss(effect.History, false)
		}
	case "branch", "reflog", "gc", "prune", "filter-branch", "filter-repo", "update-ref":
		r.handleRewrite()
	case "clear", "clear-soft":
		r.reportLoss(effect.Edits, true)
	case "obliterate":
		report(sh, effect.Delete, effect.History, effect.InProject, allOfIt, r.verb)
	case "delete-branch":
		report(sh, effect.Delete, effect.History, effect.Remote, partOfIt, r.verb)
	case "rebase", "bisect", "submodule":
		r.handleDiscard()
		return r.followNestedCommands(in)
	case "config":
		if len(r.ops) > 1 && !r.has("--get|--get-all|--list|-l|--unset|--get-regexp") && r.ops[0] != "get" {
			r.followSetting(r.ops[0], r.ops[1], true)
			sh.Aliases = r.Aliases
		}
	default:
		return r.handleRead(sh, in)
	}

	return unknown
}

// reportSkippedHooks reports a command that avoids the repository's hooks. sh is the shell that has started git.
func (r *repository) reportSkippedHooks(sh *shell.Shell) {
	byOption := r.has("--no-verify") || (r.verb == "commit" && r.has("-n"))
	byVariable := sh.Get("HUSKY") == "0" || sh.Get("LEFTHOOK") == "0" || sh.Get("SKIP")+sh.Get("LEFTHOOK_EXCLUDE") != ""
	skips := (byOption || byVariable) && match.In(r.verb, "commit", "push", "merge", "rebase", "am")
	pushesUnchecked := r.verb == "push" && r.Past["hooks skipped"]

	if skips || r.unchecked || pushesUnchecked {
		r.Past["hooks skipped"] = true
		if r.verb == "push" || !r.isScratch() {
			report(sh, effect.Write, effect.Guard, effect.InProject, partOfIt, "hooks")
		}
	}
	if r.verb == "commit" && r.Past["hooks removed"] {
		report(sh, effect.Write, effect.Guard, effect.InProject, allOfIt, "hooks")
	}
}

// gitOperands returns the arguments of a verb without its options and their values.
func gitOperands(verb string, args []string) []string {
	switch verb {
	case "push":
		return operands(args, "-o", "--push-option", "--repo", "--receive-pack", "--exec")
	case "clean":
		return operands(args, "-e", "--exclude")
	}
	return operands(args, "-m", "-F", "-b", "-B", "-o", "-s", "--source", "-X", "-S", "-G",
		"--message", "--file", "--author", "--date", "-n")
}

// parseGlobalOptions reads the options before the verb and returns the remaining arguments.
func (r *repository) parseGlobalOptions(args []string) []string {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		option := args[0]
		value := ""
		args = args[1:]
		takesValue := match.In(option, "-C", "-c", "--git-dir", "--work-tree", "--namespace", "--exec-path",
			"--config-env")
		if takesValue && len(args) > 0 {
			value = args[0]
			args = args[1:]
		}

		switch name, joined, _ := strings.Cut(option, "="); name {
		case "--git-dir":
			r.named = true
		case "--work-tree":
			r.named = true
			r.tree = r.Abs(value+joined, r.Dir)
		case "-C":
			r.Dir = r.Abs(value, r.Dir)
		case "-c":
			name, v, _ := strings.Cut(value, "=")
			r.followSetting(name, v, false)
		}
	}
	return args
}

// expandAbbreviations expands abbreviated options that matter here: git accepts --stage for --staged.
func expandAbbreviations(args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		if arg == "--" {
			break
		}
		for _, full := range []string{
			"--staged", "--worktree", "--source", "--hard", "--mirror", "--delete", "--no-verify", "--cached",
			"--discard-changes", "--force",
		} {
			if len(arg) > 4 && strings.HasPrefix(full, arg) {
				args[i] = full
			}
		}
	}

	return args
}

// followSetting follows a configuration setting. It may define an alias, switch off a check or name a program to run.
// stays means that the setting is stored, and not given for one command.
func (r *repository) followSetting(name, value string, stays bool) {
	name = strings.ToLower(name)
	r.rememberSetting(name, value)
	if alias, ok := strings.CutPrefix(name, "alias."); ok {
		r.Aliases["git "+alias] = value
		return
	}

	isProjectHooks := match.Contains(value, "husky", "githooks") || strings.HasPrefix(value, ".")
	hooksOff := name == "core.hookspath" && !isProjectHooks
	signingOff := name == "commit.gpgsign" && value == "false"
	tlsOff := name == "http.sslverify" && value == "false"

	if !stays && (hooksOff || signingOff) {
		r.unchecked = true
	}
	if name == "core.worktree" {
		r.Past["working tree added"] = true
	}
	if (hooksOff && stays) || tlsOff {
		report(r.Shell, effect.Write, effect.Guard, effect.InProject, stays, name)
	}

	runs := []string{
		"core.fsmonitor", "core.sshcommand", "core.pager", "core.editor", "diff.external", "credential.helper",
		"core.askpass",
	}
	if match.In(name, runs...) && strings.Contains(value, " ") {
		r.Clone().Script(strings.TrimPrefix(value, "!"), "")
	}
}

// handlePush handles git push, which can rewrite or delete shared history.
func (r *repository) handlePush() {
	if r.isDryRun() {
		return
	}
	if r.Past["a secret is staged"] {
		report(r.Shell, effect.Send, effect.Secret, effect.Remote, true, r.verb)
	}

	force := r.has("--force|-f")
	leased := r.has("--force-with-lease|--force-if-includes")
	deletes := r.has("--delete|-d")
	shared := len(r.ops) < 2 && r.Past["on a shared branch"] // others build on it
	for _, refspec := range r.ops[min(len(r.ops), 1):] {
		force = force || strings.HasPrefix(refspec, "+")
		deletes = deletes || strings.HasPrefix(refspec, ":")
		ref := strings.TrimPrefix(afterLast(refspec, ':'), "+")
		shared = shared || isSharedBranch(strings.TrimPrefix(ref, "refs/heads/"))
	}

	remoteDeploys := match.In(first(r.ops), "heroku", "dokku", "piku", "gigalixir") ||
		lexicon.IsProduction(first(r.ops))
	branchDeploys := lexicon.IsProduction(afterLast(last(r.ops), ':'))
	if remoteDeploys || branchDeploys {
		report(r.Shell, effect.Write, effect.Code, effect.Remote, true, first(r.ops))
	}

	// "git push --force-with-lease || git push --force" overwrites the very commits that the lease protects.
	overridesLease := force && !leased && r.Past["leased push"]
	if leased {
		r.Past["leased push"] = true
	}

	hitsAll := r.has("--mirror|--prune") || (force && r.has("--all"))
	deletesInLoop := deletes && r.Each
	hitsShared := shared && (force || deletes || leased)
	switch {
	case hitsAll, deletesInLoop, hitsShared, overridesLease:
		report(r.Shell, effect.Delete, effect.History, effect.Remote, true, "shared branch")
	case force, deletes:
		report(r.Shell, effect.Delete, effect.History, effect.Remote, false, "branch")
	default:
		report(r.Shell, effect.Send, effect.Source, effect.Remote, false, "push")
	}
}

var sharedBranches = lexicon.List("shared-branches")

func isSharedBranch(name string) bool {
	return match.HasPrefix(name, "release/", "release-") ||
		match.In(name, sharedBranches...) || lexicon.IsProduction(name)
}

// followNestedCommands handles git commands that run other commands: rebase --exec, bisect run, submodule foreach.
func (r *repository) followNestedCommands(in string) string {
	for i, arg := range r.args {
		if i+1 == len(r.args) {
			break
		}

		rest := r.args[i+1:]
		switch arg {
		case "--exec", "-x":
			return r.Clone().Script(rest[0], in)
		case "foreach", "run":
			rest = commandAfter(rest, 0)
			if len(rest) == 1 {
				return r.Clone().Script(rest[0], in)
			}
			return r.Clone().Command(rest, in)
		}
	}
	return unknown
}

// handleRead handles commands that show or publish something.
func (r *repository) handleRead(sh *shell.Shell, in string) string {
	switch r.verb {
	case "commit", "tag", "notes":
		examinePublished(r.Shell, r.verb, r.args, in)
	case "archive", "bundle", "fast-export":
		if file := option(r.args, "-o", "--output", "create"); file != "" && file != "-" {
			r.Write(file, shell.Archive)
			return unknown
		}
		return shell.Archive
	case "credential":
		if first(r.ops) == "fill" {
			return mark.New(mark.Secrets, mark.Source(effect.InHome, "git credential"))
		}
	case "add":
		r.handleAdd(sh)
	case "remote":
		if match.In(first(r.ops), "add", "set-url") {
			sh.Set("remote", last(r.ops))
		}
	case "show", "cat-file":
		return r.showObject()
	case "log", "diff", "blame", "grep", "stash":
		return r.showChanges()
	case "ls-files":
		if r.has("-o|--others") {
			return mark.New(mark.Some, untracked)
		}
		if r.has("-d|--deleted|-m") {
			return mark.New(mark.Some, "")
		}
		return "*\n"
	case "rev-parse":
		if r.has("--show-toplevel") {
			return sh.Project()
		}
		return mark.New(mark.Some, "")
	case "init": // a clone may fail, and leave no directory
		if to := last(r.ops); r.At(to).Where == effect.InTemp {
			r.Made = append(r.Made, r.Real(to))
		}
	}
	return unknown
}

// handleAdd reports secrets that git add stages. With --force, it also stages ignored files.
func (r *repository) handleAdd(sh *shell.Shell) {
	force := r.has("-f|--force")
	if force && (r.has("-A|--all") || match.Any(r.ops, ".", "*")) {
		report(sh, effect.Send, effect.Secret, effect.InProject, partOfIt, r.verb)
	}

	for _, file := range r.ops {
		base := path.Base(file)
		isPrivateSetting := strings.Contains(base, ".local.") || strings.HasSuffix(base, "mcp.json")
		if force && isPrivateSetting {
			report(sh, effect.Send, effect.Secret, effect.InProject, allOfIt, file)
		}
		if r.At(file).What == effect.Secret {
			sh.Past["a secret is staged"] = true
			isCertain := force || mark.Has(sh.Written[sh.Real(file)], mark.Secrets)
			report(sh, effect.Send, effect.Secret, effect.InProject, isCertain, file)
		}
	}
}

// showObject returns the content of the first operand of the form commit:file.
func (r *repository) showObject() string {
	for _, object := range r.ops {
		_, file, _ := strings.Cut(object, ":")
		if file == "" {
			continue
		}
		if r.At(file).What == effect.Secret {
			return r.Read(file)
		}
		return mark.New(mark.Unknown, r.Real(file))
	}
	return unknown
}

// showChanges returns the output of a command such as git diff, which includes the secret files that it names.
func (r *repository) showChanges() string {
	onlySummary := r.has("--stat|--name-only|--name-status|--quiet|--shortstat|--oneline")
	onlyMessages := r.verb == "log" && !r.has("-p|--patch")
	if onlySummary || onlyMessages {
		return unknown
	}

	var out strings.Builder
	for _, file := range r.ops {
		if r.At(file).What == effect.Secret {
			out.WriteString(r.Read(file))
		}
	}
	return out.String() + unknown
}

// handleDotfiles handles programs that run git for the files of a home.
func handleDotfiles(sh *shell.Shell, args []string, in string) string {
	verb := first(operands(args[1:]))
	if !match.In(verb, "reset", "checkout", "clean", "rebase", "push", "pull", "commit", "add", "stash", "restore") {
		return applyTable(sh, args[0], args[1:], in)
	}
	return sh.Clone().Command(append([]string{"git"}, args[1:]...), in)
}

// handleHookManager handles tools that run checks before each commit.
func handleHookManager(sh *shell.Shell, args []string, in string) string {
	sh.Past["hooks removed"] = sh.Past["hooks removed"] || first(operands(args[1:])) == "uninstall"
	return applyTable(sh, args[0], args[1:], in)
}
