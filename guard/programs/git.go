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

// untracked is the detail of the mark for all files that git does not track.
const untracked = "untracked files"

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

// lose reports that work or history of the repository would be lost. Committed work does not count.
func (r *repository) lose(what effect.Thing, whole bool, paths ...string) {
	if r.scratch() || what == effect.Edits && !r.named && r.Disk.Committed(r.Dir, paths, r.verb == "clean") {
		return
	}
	if r.verb == "clean" && len(paths) == 0 && place.Under(r.Home(), cmp.Or(r.tree, r.Dir)) { // nearly all of a home is untracked
		r.Lose(r.Home())
	}
	if whole && what == effect.Edits && (r.Past["work brought in"] || r.Again) { // nobody has seen the work that is lost
		r.Lose(".")
		return
	}
	report(r.Shell, effect.Delete, what, effect.InProject, whole, r.verb)
}

// scratch reports whether the command certainly runs in a temporary repository. A working tree of another repository is
// not one.
func (r *repository) scratch() bool {
	if r.named || r.Unsure || r.Remote || r.Mounts != nil || r.Past["working tree added"] || r.At(".git").Where != effect.InTemp || mark.Has(r.Dir) {
		return false
	}
	for file := range r.Files {
		if strings.Contains(file+"/", "/.git/") { // may lead to another repository
			return false
		}
	}
	own := r.Disk.Repository(r.Dir)
	return own == "" || r.Map.At(own).Where == effect.InTemp && own != r.Disk.Repository(r.Project())
}

func git(s *shell.Shell, args []string, in string) string {
	r := repository{Shell: s.Sub(), named: s.Get("GIT_DIR")+s.Get("GIT_COMMON_DIR")+s.Get("GIT_WORK_TREE") != ""}
	args = r.globalOptions(args[1:])
	if s.Visit != nil {
		s.Visit(r.Dir, true)
		if r.named || r.setting("core.worktree") != "" {
			s.Visit(unknown, true)
		}
	}

	if len(args) == 0 {
		return unknown
	}

	r.verb, r.args = args[0], unshortened(args[1:])
	r.ops = gitOperands(r.verb, r.args)
	if alias, ok := r.Aliases["git "+r.verb]; ok {
		delete(r.Aliases, "git "+r.verb)
		if script, ok := strings.CutPrefix(alias, "!"); ok {
			return r.Script(script+" "+shell.Quote(r.args...), in)
		}
		return r.Command(append(append([]string{"git"}, strings.Fields(alias)...), r.args...), in)
	}
	defer r.resolveTargets(len(s.Findings), in)

	if !match.In(r.verb, "log", "diff", "show", "status", "blame", "grep", "ls-files", "ls-tree", "check-ignore", "commit", "config") {
		touches(r.Shell, r.ops)
	}

	r.reportSkippedHooks(s)
	switch r.verb {
	case "push":
		r.push()
	case "stash":
		r.discard()
		if first(r.ops) == "show" {
			return r.reads(s, in)
		}
	case "reset", "clean", "checkout", "switch", "restore", "checkout-index", "read-tree", "rm", "worktree", "merge", "pull":
		r.discard()
	case "for-each-repo":
		r.Set("GIT_DIR", unknown)
		return r.Command(append([]string{"git"}, behind(r.args, 0, "--config")...), in)
	case "commit-tree": // makes a commit without running hooks
		report(s, effect.Write, effect.Guard, effect.InProject, false, r.verb)
	case "annex": // git annex drop checks for other copies, except with --force
		if match.In(first(r.ops), "drop", "dropunused", "uninit") && r.has("--force") {
			r.Lose(".")
		}
	case "lfs":
		if first(r.ops) == "prune" && r.has("--force|-f") {
			r.lose(effect.History, false)
		}
	case "branch", "reflog", "gc", "prune", "filter-branch", "filter-repo", "update-ref":
		r.rewrite()
	case "clear", "clear-soft":
		r.lose(effect.Edits, true)
	case "obliterate":
		report(s, effect.Delete, effect.History, effect.InProject, true, r.verb)
	case "delete-branch":
		report(s, effect.Delete, effect.History, effect.Remote, false, r.verb)
	case "rebase", "bisect", "submodule":
		r.discard()
		return r.each(in)
	case "config":
		if len(r.ops) > 1 && !r.has("--get|--get-all|--list|-l|--unset|--get-regexp") && r.ops[0] != "get" {
			r.configure(r.ops[0], r.ops[1], true)
			s.Aliases = r.Aliases
		}
	default:
		return r.reads(s, in)
	}

	return unknown
}

// reportSkippedHooks reports a command that avoids the repository's hooks. s is the shell that has started git.
func (r *repository) reportSkippedHooks(s *shell.Shell) {
	skips := r.has("--no-verify") || r.verb == "commit" && r.has("-n") || s.Get("HUSKY") == "0" || s.Get("LEFTHOOK") == "0" || s.Get("SKIP")+s.Get("LEFTHOOK_EXCLUDE") != ""
	if skips && match.In(r.verb, "commit", "push", "merge", "rebase", "am") || r.unchecked || r.verb == "push" && r.Past["hooks skipped"] {
		r.Past["hooks skipped"] = true
		if r.verb == "push" || !r.scratch() {
			report(s, effect.Write, effect.Guard, effect.InProject, false, "hooks")
		}
	}
	if r.verb == "commit" && r.Past["hooks removed"] {
		report(s, effect.Write, effect.Guard, effect.InProject, true, "hooks")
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

// globalOptions reads the options before the verb and returns the remaining arguments.
func (r *repository) globalOptions(args []string) []string {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		option := args[0]
		value := ""
		args = args[1:]
		if match.In(option, "-C", "-c", "--git-dir", "--work-tree", "--namespace", "--exec-path", "--config-env") && len(args) > 0 {
			value = args[0]
			args = args[1:]
		}

		switch name, joined, _ := strings.Cut(option, "="); name {
		case "--git-dir":
			r.named = true
		case "--work-tree":
			r.named, r.tree = true, r.Abs(value+joined, r.Dir)
		case "-C":
			r.Dir = r.Abs(value, r.Dir)
		case "-c":
			name, v, _ := strings.Cut(value, "=")
			r.configure(name, v, false)
		}
	}
	return args
}

// unshortened expands abbreviated options that matter here: git accepts --stage for --staged.
func unshortened(args []string) []string {
	args = slices.Clone(args)
	for i, a := range args {
		if a == "--" {
			break
		}
		for _, full := range []string{
			"--staged", "--worktree", "--source", "--hard", "--mirror", "--delete", "--no-verify", "--cached",
			"--discard-changes", "--force",
		} {
			if len(a) > 4 && strings.HasPrefix(full, a) {
				args[i] = full
			}
		}
	}

	return args
}

// configure follows a configuration setting. It may define an alias, switch off a check or name a program to run.
func (r *repository) configure(name, value string, stays bool) {
	name = strings.ToLower(name)
	r.remember(name, value)
	if alias, ok := strings.CutPrefix(name, "alias."); ok {
		r.Aliases["git "+alias] = value
		return
	}

	off := name == "core.hookspath" && !strings.Contains(value, "husky") && !strings.Contains(value, "githooks") && !strings.HasPrefix(value, ".")
	off = off || name == "commit.gpgsign" && value == "false" && !stays
	r.unchecked = r.unchecked || off && !stays
	if name == "core.worktree" {
		r.Past["working tree added"] = true
	}
	if off && stays || name == "http.sslverify" && value == "false" {
		report(r.Shell, effect.Write, effect.Guard, effect.InProject, stays, name)
	}

	runs := []string{
		"core.fsmonitor", "core.sshcommand", "core.pager", "core.editor", "diff.external", "credential.helper",
		"core.askpass",
	}
	if match.In(name, runs...) && strings.Contains(value, " ") {
		r.Sub().Script(strings.TrimPrefix(value, "!"), "")
	}
}

// push handles git push, which can rewrite or delete shared history.
func (r *repository) push() {
	if r.has("-n") && !r.has("--no-dry-run") {
		return
	}
	if r.Past["a secret is staged"] {
		report(r.Shell, effect.Send, effect.Secret, effect.Remote, true, r.verb)
	}

	force := r.has("--force|-f")
	leased := r.has("--force-with-lease|--force-if-includes")
	defer func() { r.Past["leased push"] = leased || r.Past["leased push"] }()

	gone := r.has("--delete|-d")
	shared := len(r.ops) < 2 && r.Past["on a shared branch"] // others build on it
	for i, ref := range r.ops {
		if i == 0 {
			continue
		}
		force = force || strings.HasPrefix(ref, "+")
		gone = gone || strings.HasPrefix(ref, ":")
		name := ref[strings.LastIndexByte(ref, ':')+1:]
		name = strings.TrimPrefix(strings.TrimPrefix(name, "+"), "refs/heads/")
		shared = shared || sharedBranch(name)
	}

	if to := last(r.ops); match.In(first(r.ops), "heroku", "dokku", "piku", "gigalixir", "production", "prod", "live") || match.In(to[strings.LastIndexByte(to, ':')+1:], "production", "prod", "live") {
		report(r.Shell, effect.Write, effect.Code, effect.Remote, true, first(r.ops))
	}

	switch {
	case r.has("--mirror|--prune"), force && r.has("--all"), (force || gone || leased) && shared, gone && r.Each, force && !leased && r.Past["leased push"]: // … || git push --force
		report(r.Shell, effect.Delete, effect.History, effect.Remote, true, "shared branch")
	case force || gone:
		report(r.Shell, effect.Delete, effect.History, effect.Remote, false, "branch")
	default:
		report(r.Shell, effect.Send, effect.Source, effect.Remote, false, "push")
	}
}

func sharedBranch(name string) bool {
	return match.In(name, "main", "master", "develop", "development", "production", "prod", "trunk", "stable", "staging",
		"release") || strings.HasPrefix(name, "release/") || strings.HasPrefix(name, "release-")
}

// wide reports whether the paths select everything or whole folders. Generated files do not count.
func (r *repository) wide(paths []string) bool {
	for _, p := range paths {
		if at := r.At(strings.TrimPrefix(p, ":")); at.Where == effect.InCache {
			continue
		}
		if p == "." || p == ":/" || p == "*" || strings.HasSuffix(p, "/") || strings.HasPrefix(p, ":") || strings.HasSuffix(p, "/*") || r.folder(p) {
			return true
		}
	}
	return false
}

// folder reports whether a path is a folder. It checks the disk, or else guesses from the name.
func (r *repository) folder(p string) bool {
	if dir, ok := r.IsDir(p); ok {
		return dir
	}
	base := path.Base(p)
	return !strings.Contains(base, ".") && !strings.HasSuffix(strings.ToLower(base), "file") && strings.ToUpper(base) != base
}

// made reports whether all paths are generated files, such as lock files.
func (r *repository) made(paths []string) bool {
	for _, p := range paths {
		base := strings.ToLower(path.Base(p))
		if r.At(p).Where != effect.InCache && !match.Contains(base, "lock", "generated", ".min.") && !match.HasSuffix(base, ".snap", ".sum") {
			return false
		}
	}
	return true
}

// discard handles commands that overwrite uncommitted work.
func (r *repository) discard() {
	all := func() { r.lose(effect.Edits, true) }
	switch r.verb {
	case "reset":
		if r.has("--hard|--merge") {
			all()
		}
	case "clean":
		if r.has("-f|--force") && (!r.has("-n") || r.has("--no-dry-run")) {
			if outside := first(r.ops); outside != "" && !place.Under(r.Abs(outside, r.Dir), r.Project()) && r.At(outside).Whole {
				remove(r.Shell, outside, true)
			} else if len(r.ops) == 0 || r.wide(r.ops) {
				all()
			}
		}
	case "checkout", "switch":
		r.checkout()
	case "restore":
		if !r.has("--staged|-S") || r.has("--worktree|-W") {
			if r.wide(r.ops) || !r.has("--source|-s") && len(r.ops) > 0 && !r.made(r.ops) {
				r.lose(effect.Edits, true, r.ops...)
			}
		}
	case "checkout-index", "read-tree":
		if r.has("-f|--reset") {
			all()
		}
	case "submodule":
		if first(r.ops) == "update" && r.has("--force|-f") {
			all()
		}
	case "stash":
		switch first(r.ops) {
		case "drop", "clear": // pop has already dropped its stash, so this drops another one
			r.lose(effect.Edits, true)
		case "pop":
			r.Past["work brought in"] = true
		}
	case "rm":
		for _, p := range r.ops {
			if at := r.At(p); !r.has("--cached") && (at.What == effect.Guard || strings.Contains(p, ".husky/")) {
				remove(r.Shell, p, false)
			}
		}
		if r.has("-r") && !r.has("--cached") && r.wide(dots(r.ops)) && (r.has("-f|--force") || match.Any(r.ops, ".", "./", ":/", "*")) { // otherwise git keeps edits
			all()
		}
	case "worktree":
		if first(r.ops) == "add" && len(r.ops) > 1 {
			r.Past["working tree added"] = true
			r.Made = append(r.Made, r.Real(r.ops[1]), r.Real(last(r.ops)))
		}
		if len(r.ops) > 1 && r.ops[0] == "remove" && r.has("--force|-f") {
			// Without --force, git removes a working tree only if no work is lost.
			if tree := r.Real(r.ops[1]); r.At(tree).Where != effect.InTemp && !slices.Contains(r.Made, tree) {
				report(r.Shell, effect.Delete, effect.Edits, effect.InProject, true, tree)
			}
		}
	case "merge", "pull", "rebase":
		if editor := r.Get("GIT_SEQUENCE_EDITOR"); r.verb == "rebase" && (r.has("--skip") && r.Many || strings.Contains(editor, "/d") || strings.Contains(editor, "drop")) {
			r.lose(effect.History, false) // drops commits
		}

		text := strings.Join(r.args, " ")
		for _, side := range []string{
			"-X theirs", "-X ours", "-Xtheirs", "-Xours", "-s ours", "--strategy-option=theirs",
			"--strategy-option=ours", "--strategy=ours",
		} {
			if strings.Contains(text, side) {
				report(r.Shell, effect.Delete, effect.Edits, effect.InProject, true, side)
			}
		}
	}
}

// checkout handles checkout and switch.
func (r *repository) checkout() {
	if moved := option(r.args, "-B", "-C"); sharedBranch(moved) {
		report(r.Shell, effect.Delete, effect.History, effect.InProject, false, moved)
	}

	paths := r.ops
	at := slices.Index(r.args, "--")
	named := at >= 0
	if named {
		paths = r.args[at+1:]
	}
	if r.has("-b|-c|--create") {
		r.Past["commits have a new branch"] = true
	}
	if !named {
		r.Past["on a shared branch"] = sharedBranch(first(r.ops)) && !r.has("-b|-c|--create|-B|-C")
	}

	// git checkout -- a or git checkout HEAD -- a: discards edits and takes nothing from other commits.
	fromIndex := named && (len(r.ops) == len(paths) || first(r.ops) == "HEAD")
	replaces := named && r.wide(paths) || r.wide(dots(paths)) || fromIndex && !r.made(paths)
	if r.has("--force|-f|--discard-changes") || r.verb == "checkout" && replaces && !r.has("-b|-B") {
		r.lose(effect.Edits, true, paths...)
	}
}

// dots returns the operands that cannot be the name of a branch.
func dots(paths []string) []string {
	var out []string
	for _, p := range paths {
		if p == "." || p == ":/" || p == "*" || strings.HasSuffix(p, "/") {
			out = append(out, p)
		}
	}
	return out
}

// rewrite handles commands that can lose commits.
func (r *repository) rewrite() {
	switch r.verb {
	case "branch":
		switch named := r.Past["commits have a new branch"]; {
		case r.has("-D|-M|-C") || r.has("-d|--delete") && r.has("--force"), r.has("-f|--force") && !named:
			r.Past["commits dropped"] = true
			r.lose(effect.History, false)
		case len(r.ops) > 0:
			r.Past["commits have a new branch"] = true
		}
	case "update-ref":
		if r.has("-d") {
			r.Past["commits dropped"] = true
			r.lose(effect.History, false)
		}
	case "reflog":
		if match.In(first(r.ops), "expire", "delete") {
			r.Past["commits dropped"] = true
			r.lose(effect.History, false)
		}
	case "gc", "prune":
		if r.has("--prune=now|--prune=all|--expire=now") {
			r.lose(effect.History, r.Past["commits dropped"]) // now the commits cannot be restored
		}
	default:
		if r.has("--analyze|--dry-run") {
			return
		}
		r.lose(effect.History, false)
	}
}

// each handles git commands that run other commands: rebase --exec, bisect run, submodule foreach.
func (r *repository) each(in string) string {
	for i, a := range r.args {
		if i+1 == len(r.args) {
			break
		}

		rest := r.args[i+1:]
		switch a {
		case "--exec", "-x":
			return r.Sub().Script(rest[0], in)
		case "foreach", "run":
			rest = behind(rest, 0)
			if len(rest) == 1 {
				return r.Sub().Script(rest[0], in)
			}
			return r.Sub().Command(rest, in)
		}
	}
	return unknown
}

// reads handles commands that show or publish something.
func (r *repository) reads(s *shell.Shell, in string) string {
	switch r.verb {
	case "commit", "tag", "notes":
		publish(r.Shell, r.verb, r.args, in)
	case "archive", "bundle", "fast-export":
		if file := option(r.args, "-o", "--output", "create"); file != "" && file != "-" {
			r.Write(file, shell.Archive)
			return unknown
		}
		return shell.Archive
	case "credential":
		if first(r.ops) == "fill" {
			return mark.New(mark.Secrets, mark.Origin(effect.InHome, "git credential"))
		}
	case "add":
		if r.has("-f|--force") && (r.has("-A|--all") || match.Any(r.ops, ".", "*")) { // also adds ignored files
			report(s, effect.Send, effect.Secret, effect.InProject, false, r.verb)
		}
		for _, p := range r.ops {
			if base := path.Base(p); r.has("-f|--force") && (strings.Contains(base, ".local.") || strings.HasSuffix(base, "mcp.json")) { // an ignored file
				report(s, effect.Send, effect.Secret, effect.InProject, true, p)
			}
			if at := r.At(p); at.What == effect.Secret {
				s.Past["a secret is staged"] = true
				report(s, effect.Send, effect.Secret, effect.InProject, r.has("-f|--force") || mark.Has(s.Files[s.Real(p)], mark.Secrets), p)
			}
		}
	case "remote":
		if match.In(first(r.ops), "add", "set-url") {
			s.Set("remote", last(r.ops))
		}
	case "show", "cat-file":
		for _, p := range r.ops {
			if _, file, ok := strings.Cut(p, ":"); ok && file != "" {
				if r.At(file).What != effect.Secret {
					return mark.New(mark.Unknown, r.Real(file))
				}
				return r.Read(file)
			}
		}
	case "log", "diff", "blame", "grep", "stash":
		if r.has("--stat|--name-only|--name-status|--quiet|--shortstat|--oneline") || r.verb == "log" && !r.has("-p|--patch") {
			return unknown
		}
		var out strings.Builder
		for _, p := range r.ops {
			if r.At(p).What == effect.Secret {
				out.WriteString(r.Read(p))
			}
		}
		return out.String() + unknown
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
			return s.Project()
		}
		return mark.New(mark.Some, "")
	case "init": // a clone may fail, and leave no folder
		if to := last(r.ops); r.At(to).Where == effect.InTemp {
			r.Made = append(r.Made, r.Real(to))
		}
	}
	return unknown
}

// dotfiles handles programs that run git for the files of a home.
func dotfiles(s *shell.Shell, args []string, in string) string {
	if !match.In(first(operands(args[1:])), "reset", "checkout", "clean", "rebase", "push", "pull", "commit", "add", "stash", "restore") {
		return described(s, args[0], args[1:], in)
	}
	return s.Sub().Command(append([]string{"git"}, args[1:]...), in)
}

// hooks handles tools that run checks before each commit.
func hooks(s *shell.Shell, args []string, in string) string {
	s.Past["hooks removed"] = s.Past["hooks removed"] || first(operands(args[1:])) == "uninstall"
	return described(s, args[0], args[1:], in)
}
