package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/paths"
)

// selectsWholeDirs reports whether the paths select everything or whole directories. Generated files do not count.
func (r *repository) selectsWholeDirs(paths []string) bool {
	for _, file := range paths {
		if at := r.At(strings.TrimPrefix(file, ":")); at.Where == effect.InCache {
			continue
		}
		looksWide := match.In(file, ".", "*") || match.HasSuffix(file, "/", "/*") || strings.HasPrefix(file, ":")
		if looksWide || r.isDir(file) {
			return true
		}
	}
	return false
}

// isDir reports whether a path is a directory. It checks the disk, or else guesses from the name.
func (r *repository) isDir(file string) bool {
	if dir, ok := r.IsDir(file); ok {
		return dir
	}
	base := path.Base(file)
	// Makefile and LICENSE are files without an extension.
	isFile := strings.Contains(base, ".") || strings.HasSuffix(strings.ToLower(base), "file") ||
		strings.ToUpper(base) == base
	return !isFile
}

// areGenerated reports whether all paths are generated files, such as lock files.
func (r *repository) areGenerated(paths []string) bool {
	for _, file := range paths {
		base := strings.ToLower(path.Base(file))
		hasGeneratedName := match.Contains(base, "lock", "generated", ".min.") || match.HasSuffix(base, ".snap", ".sum")
		if r.At(file).Where != effect.InCache && !hasGeneratedName {
			return false
		}
	}
	return true
}

// handleDiscard handles commands that overwrite uncommitted work.
func (r *repository) handleDiscard() {
	switch r.verb {
	case "reset":
		if r.has("--hard|--merge") {
			r.reportLoss(effect.Edits, true)
		}
	case "clean":
		r.handleClean()
	case "checkout", "switch":
		r.handleCheckout()
	case "restore":
		r.handleRestore()
	case "checkout-index", "read-tree":
		if r.has("-f|--reset") {
			r.reportLoss(effect.Edits, true)
		}
	case "submodule":
		if first(r.ops) == "update" && r.has("--force|-f") {
			r.reportLoss(effect.Edits, true)
		}
	case "stash":
		switch first(r.ops) {
		case "drop", "clear": // pop has already dropped its stash, so this drops another one
			r.reportLoss(effect.Edits, true)
		case "pop":
			r.Past["work brought in"] = true
		}
	case "rm":
		r.handleRm()
	case "worktree":
		r.handleWorktree()
	case "merge", "pull", "rebase":
		r.handleMerge()
	}
}

// isDryRun reports whether the command has the option -n, and does not take it back.
func (r *repository) isDryRun() bool { return r.has("-n") && !r.has("--no-dry-run") }

// handleClean handles git clean, which deletes untracked files.
func (r *repository) handleClean() {
	if !r.has("-f|--force") || r.isDryRun() {
		return
	}

	dir := first(r.ops)
	isOutside := dir != "" && !paths.Under(r.Abs(dir, r.Dir), r.Project())
	if isOutside && r.At(dir).Whole {
		reportRemoval(r.Shell, dir, true)
	} else if len(r.ops) == 0 || r.selectsWholeDirs(r.ops) {
		r.reportLoss(effect.Edits, true)
	}
}

func (r *repository) handleRestore() {
	onlyUnstages := r.has("--staged|-S") && !r.has("--worktree|-W")
	if onlyUnstages {
		return
	}

	fromIndex := !r.has("--source|-s") && len(r.ops) > 0
	if r.selectsWholeDirs(r.ops) || (fromIndex && !r.areGenerated(r.ops)) {
		r.reportLoss(effect.Edits, true, r.ops...)
	}
}

// handleRm handles git rm.
func (r *repository) handleRm() {
	keepsFiles := r.has("--cached")
	for _, file := range r.ops {
		isCheck := r.At(file).What == effect.Guard || strings.Contains(file, ".husky/")
		if isCheck && !keepsFiles {
			reportRemoval(r.Shell, file, false)
		}
	}

	// Without --force, git keeps edits, so then only the removal of everything counts.
	isDrastic := r.has("-f|--force") || match.Any(r.ops, ".", "./", ":/", "*")
	if r.has("-r") && !keepsFiles && r.selectsWholeDirs(certainPaths(r.ops)) && isDrastic {
		r.reportLoss(effect.Edits, true)
	}
}

func (r *repository) handleWorktree() {
	if len(r.ops) < 2 {
		return
	}

	switch {
	case r.ops[0] == "add":
		r.Past["working tree added"] = true
		r.Made = append(r.Made, r.Real(r.ops[1]), r.Real(last(r.ops)))
	case r.ops[0] == "remove" && r.has("--force|-f"):
		// Without --force, git removes a working tree only if no work is lost.
		tree := r.Real(r.ops[1])
		if r.At(tree).Where != effect.InTemp && !slices.Contains(r.Made, tree) {
			report(r.Shell, effect.Delete, effect.Edits, effect.InProject, true, tree)
		}
	}
}

// handleMerge reports a merge, pull or rebase that drops commits, or one side of each conflict.
func (r *repository) handleMerge() {
	skipsInLoop := r.has("--skip") && r.Many
	editorDrops := match.Contains(r.Get("GIT_SEQUENCE_EDITOR"), "/d", "drop")
	if r.verb == "rebase" && (skipsInLoop || editorDrops) {
		r.reportLoss(effect.History, false)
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

// handleCheckout handles checkout and switch.
func (r *repository) handleCheckout() {
	if moved := option(r.args, "-B", "-C"); isSharedBranch(moved) {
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
		r.Past["on a shared branch"] = isSharedBranch(first(r.ops)) && !r.has("-b|-c|--create|-B|-C")
	}

	// git checkout -- a or git checkout HEAD -- a: discards edits and takes nothing from other commits.
	fromIndex := named && (len(r.ops) == len(paths) || first(r.ops) == "HEAD")
	namesDirs := (named && r.selectsWholeDirs(paths)) || r.selectsWholeDirs(certainPaths(paths))
	replaces := namesDirs || (fromIndex && !r.areGenerated(paths))
	overwritesPaths := r.verb == "checkout" && replaces && !r.has("-b|-B")
	if r.has("--force|-f|--discard-changes") || overwritesPaths {
		r.reportLoss(effect.Edits, true, paths...)
	}
}

// certainPaths returns the operands that cannot be the name of a branch.
func certainPaths(paths []string) []string {
	var out []string
	for _, file := range paths {
		if file == "." || file == ":/" || file == "*" || strings.HasSuffix(file, "/") {
			out = append(out, file)
		}
	}
	return out
}

// handleRewrite handles commands that can lose commits.
func (r *repository) handleRewrite() {
	switch r.verb {
	case "branch":
		dropsBranch := r.has("-D|-M|-C") || (r.has("-d|--delete") && r.has("--force"))
		abandonsCommits := r.has("-f|--force") && !r.Past["commits have a new branch"]
		switch {
		case dropsBranch, abandonsCommits:
			r.Past["commits dropped"] = true
			r.reportLoss(effect.History, false)
		case len(r.ops) > 0:
			r.Past["commits have a new branch"] = true
		}
	case "update-ref":
		if r.has("-d") {
			r.Past["commits dropped"] = true
			r.reportLoss(effect.History, false)
		}
	case "reflog":
		if match.In(first(r.ops), "expire", "delete") {
			r.Past["commits dropped"] = true
			r.reportLoss(effect.History, false)
		}
	case "gc", "prune":
		if r.has("--prune=now|--prune=all|--expire=now") {
			r.reportLoss(effect.History, r.Past["commits dropped"]) // now the commits cannot be restored
		}
	default:
		if r.has("--analyze|--dry-run") {
			return
		}
		r.reportLoss(effect.History, false)
	}
}
