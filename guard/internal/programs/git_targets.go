package programs

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// Names under which [shell.Call.Git] has the branches that the call has switched to, and that it has created.
const (
	checkedOut = "checked out"
	newBranch  = "new branch"
)

// resolveTargets finds the files, remotes and branches of a command. Its findings begin at the index before.
func (r *repository) resolveTargets(before int, in string) {
	r.TouchFile(effect.Write, option(r.args, "--output"), false)

	switch r.verb {
	case "push":
		r.resolvePush(before)
	case "subtree":
		ops := operands(r.args, "-P", "--prefix")
		if first(ops) == "push" {
			r.ops = ops[1:]
			r.resolvePush(before)
		}
	case "clone":
		if len(r.ops) > 1 && !strings.Contains(last(r.ops), ":") {
			r.TouchFile(effect.Write, last(r.ops), true)
		}
	case "fetch", "pull", "ls-remote":
		for _, address := range r.addressesOf(cmp.Or(first(r.ops), "origin")) {
			r.TouchHost(address)
		}
		r.resolveFetched()
	case "remote":
		if len(r.ops) > 2 && match.In(r.ops[0], "add", "set-url") {
			r.rememberSetting("remote."+r.ops[1]+".url", r.ops[2])
		}
	case "branch", "update-ref":
		r.resolveBranches(before)
	case "checkout", "switch":
		r.resolveCheckout()
	default:
		r.resolveFiles(in)
	}
}

// resolveFiles records the files of a command that works on paths.
func (r *repository) resolveFiles(in string) {
	switch r.verb {
	case "restore":
		if !r.has("--staged|-S") || r.has("--worktree|-W") {
			r.touchPaths(effect.Write, r.ops)
		}
	case "rm", "clean":
		if !r.has("-n") {
			r.touchPaths(effect.Delete, r.ops)
		}
	case "mv":
		for _, from := range r.ops[:max(len(r.ops)-1, 0)] {
			r.TouchFile(effect.Delete, from, true)
			touchCopy(r.Shell, from, last(r.ops))
		}
	case "apply", "am":
		if !r.has("--check|--stat|--numstat") || r.has("--apply") {
			touchPatched(r.Shell, in, first(r.ops))
		}
	case "show", "cat-file", "diff", "blame", "log", "grep":
		for _, op := range r.ops {
			r.TouchOperand(effect.Read, op[strings.IndexByte(op, ':')+1:]) // HEAD:README.md
		}
	}
}

// touchPaths records a change of the files that git's pathspecs select.
func (r *repository) touchPaths(does effect.Verb, pathspecs []string) {
	for _, spec := range pathspecs {
		for _, top := range []string{":/", ":(top)"} {
			if rest, found := strings.CutPrefix(spec, top); found {
				spec = r.Project() + "/" + rest
			}
		}
		if before, after, found := strings.Cut(spec, "*"); found { // here a wildcard matches slashes too
			r.TouchFile(does, before+"*/**/*"+after, false)
		}
		r.TouchFile(does, spec, true)
	}
}

func (r *repository) resolveCheckout() {
	if dashes := slices.Index(r.args, "--"); dashes >= 0 && dashes+1 < len(r.args) {
		r.touchPaths(effect.Write, r.args[dashes+1:])
		return
	}

	created := option(r.args, "-b", "-B", "-c", "-C", "--create")
	if created == "" && r.verb == "checkout" {
		paths := slices.DeleteFunc(slices.Clone(r.ops), func(op string) bool {
			_, exists := r.IsDir(op)
			return op == r.ops[0] && !exists // a branch or a commit
		})
		if len(paths) > 0 {
			r.touchPaths(effect.Write, paths)
			return
		}
	}

	r.rememberSetting(newBranch, created)
	r.rememberSetting(checkedOut, cmp.Or(created, first(r.ops)))
}

// resolveFetched records the local branches that a fetch moves to another branch, as topic:main does.
func (r *repository) resolveFetched() {
	for _, refspec := range r.ops[min(len(r.ops), 1):] {
		from, to, found := strings.Cut(refspec, ":")
		if found && branchOf(from) != branchOf(to) {
			change := effect.Effect{Does: effect.Write, What: effect.History, Where: effect.InProject}
			r.Touch(shell.Finding{Effect: change, Branches: []string{branchOf(to)}})
		}
	}
}

func (r *repository) resolveBranches(before int) {
	refs := operands(r.args)
	switch {
	case r.verb == "update-ref", !r.has("-d|--delete|-D|-m|-M|--move|-c|-C|--copy"):
		refs = r.ops[:min(len(r.ops), 1)] // the second operand only says where the branch will point
	case len(refs) == 1 && r.has("-m|-M|--move"):
		refs = append(refs, r.currentBranches()...)
	}

	var branches []string
	for _, ref := range refs {
		branches = append(branches, branchOf(ref))
	}

	for i := before; i < len(r.Findings); i++ {
		r.Findings[i].Branches = branches
	}
	if r.has("-d|--delete|-D|-m|-M|--move|-f|--force") || r.verb == "update-ref" {
		change := effect.Effect{Does: effect.Write, What: effect.History, Where: effect.InProject}
		r.Touch(shell.Finding{Effect: change, Branches: branches})
	}
}

// resolvePush gives all effects of a push the same targets: the remote, and the branches that change there.
func (r *repository) resolvePush(before int) {
	if r.isDryRun() {
		return
	}

	remote := cmp.Or(first(r.ops), option(r.args, "--repo"), r.setting("remote.pushdefault"),
		r.setting("branch."+last(r.currentBranches())+".remote"), "origin")
	upload := shell.Finding{
		Effect:    effect.Effect{Does: effect.Write, What: effect.History, Where: effect.Remote},
		Addresses: r.addressesOf(remote),
		Branches:  r.pushedBranches(remote),
	}
	r.Touch(upload) // also in a script of the project, whose ordinary effects are not reported
	r.Report(upload.Effect, "")

	for i := before; i < len(r.Findings); i++ {
		finding := &r.Findings[i]
		finding.Addresses = upload.Addresses
		finding.Branches = upload.Branches
		if len(finding.Targets) > 0 {
			finding.Targets[0] = "" // the command's text also has branches that stay as they are: main:topic
		}
	}
}

// pushedBranches returns the branches of the remote that a push may change.
func (r *repository) pushedBranches(remote string) (branches []string) {
	refspecs := r.ops[min(len(r.ops), 1):]
	if len(refspecs) == 0 {
		refspecs = r.defaultRefspecs(remote)
	}

	for _, refspec := range refspecs {
		switch name := branchOf(afterLast(refspec, ':')); {
		case name == "HEAD", name == "@", mark.Has(name): // "$(git branch --show-current)"
			branches = append(branches, r.currentBranches()...)
		case name == "", strings.Contains(name, "*"):
			for _, branch := range r.localBranches() {
				if name == "" || paths.Glob(name, branch) {
					branches = append(branches, branch)
				}
			}
		default:
			branches = append(branches, name)
		}
	}
	return branches
}

// defaultRefspecs returns what git pushes if the command names no branch.
func (r *repository) defaultRefspecs(remote string) []string {
	mode := r.setting("push.default")
	switch {
	case r.has("--all|--branches|--mirror"), mode == "matching":
		return []string{"*"}
	case r.has("--tags"):
		return nil
	}

	refspecs := append(r.settings("remote."+remote+".push"), "HEAD")
	if mode == "upstream" || mode == "tracking" {
		refspecs = append(refspecs, r.settings("branch."+last(r.currentBranches())+".merge")...)
	}
	return refspecs
}

func branchOf(ref string) string {
	for _, prefix := range []string{"+", "refs/", "heads/"} {
		ref = strings.TrimPrefix(ref, prefix)
	}
	return ref
}

// currentBranches returns the branches that may be checked out when the command runs.
func (r *repository) currentBranches() []string {
	switched := r.Git[r.gitKey(checkedOut)]
	r.SpendOn(switched...)
	switch {
	case len(switched) == 0:
		return []string{r.Disk.Branch(r.Dir)}
	case match.HasPrefix(last(switched), "-", "@{"), mark.Has(last(switched)):
		return r.localBranches()
	case !slices.Contains(append(r.localBranches(), r.settings(newBranch)...), last(switched)): // the switch may fail
		return append([]string{r.Disk.Branch(r.Dir)}, switched...)
	}
	return switched[len(switched)-1:]
}

func (r *repository) localBranches() []string {
	if branches := r.Disk.Branches(r.Dir); len(branches) > 0 {
		return branches
	}
	return []string{"main", "master"}
}

// addressesOf returns the name of a remote and its URLs.
func (r *repository) addressesOf(remote string) []string {
	configured := slices.Concat(r.settings("remote."+remote+".url"), r.settings("remote."+remote+".pushurl"))
	r.NoteRemotes(configured)
	return append([]string{remote}, configured...)
}

// settings returns the values of a setting: those of the repository, then those that the call has given it.
func (r *repository) settings(name string) []string {
	if r.config == nil {
		r.config = r.Disk.GitConfig(r.Dir)
	}
	r.SpendOn(r.Git[r.gitKey(name)]...)
	r.SpendOn(r.config[strings.ToLower(name)]...)
	return slices.Concat(r.config[strings.ToLower(name)], r.Git[r.gitKey(name)])
}

func (r *repository) setting(name string) string { return last(r.settings(name)) }

// rememberSetting keeps a setting for the later commands of the call.
func (r *repository) rememberSetting(name, value string) {
	r.SetGit(r.gitKey(name), value)
}

func (r *repository) gitKey(name string) string {
	if r.root == "" {
		r.root = cmp.Or(r.Disk.WorkingTree(r.Dir), r.Project())
	}
	return r.root + " " + strings.ToLower(name)
}

// touchHubRepository gives the remote effects of gh, which begin at the index before, the address of their repository.
func touchHubRepository(sh *shell.Shell, before int, args []string) {
	name := cmp.Or(option(args, "-R", "--repo"), sh.Get("GH_REPO"))
	for _, op := range operands(args, forPeople...) {
		rest, isEndpoint := strings.CutPrefix(strings.TrimPrefix(op, "/"), "repos/")
		isNamed := strings.HasPrefix(op, "https://") || (first(args) == "repo" && strings.Contains(op, "/"))
		if name == "" && (isEndpoint || isNamed) && !strings.Contains(op, "{owner}") {
			name = rest
		}
	}

	var addresses []string
	switch owner, _, _ := strings.Cut(name, "/"); {
	case name == "":
		addresses = (&repository{Shell: sh}).settings("remote.origin.url")
	case strings.ContainsAny(owner, ".:"): // it begins with a host
		addresses = []string{name}
	default:
		addresses = []string{cmp.Or(sh.Get("GH_HOST"), "github.com") + "/" + name}
	}
	if sh.Get("GH_HOST") == "" {
		sh.NoteRemotes(addresses)
	}
	sh.AddAddresses(before, addresses)
}
